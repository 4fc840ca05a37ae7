"""The subcommands backup, restore and export, which work on data files and never contact a node.

recovery.py    The three subcommands, with their checks and messages. Start here.
copying.py     Makes a verified copy of a data file, and puts a copy in a data file's place.
read_only.py   Opens a data file for copying, without changing it or following its journal.
scratch.py     Temporary copies, and the removal of those that a killed command has left.
"""
