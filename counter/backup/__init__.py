"""The subcommands backup, restore and export, which work on data files and never contact a node.

backing_up.py   `backup`, with its warnings that a backup may be incomplete.
restoring.py    `restore`, with its checks of the backup against the node's options.
exporting.py    `export`, which prints a backup as CSV.
steps.py        The steps that those three share: reading a backup, and printing.
copying.py      Makes a verified copy of a data file, and puts a copy in a data file's place.
read_only.py    Opens a data file for copying, without changing it or following its journal.
scratch.py      Temporary copies, and the removal of those that a killed command has left.
"""
