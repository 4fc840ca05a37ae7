"""The command line. counter/config.py declares a node's options.

commands.py   choosing a command, and turning its errors into an exit status
running.py    running a node until it gets a stop signal
check.py      the `check` command
"""
