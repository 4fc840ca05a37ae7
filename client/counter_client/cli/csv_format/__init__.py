"""Reads and writes CSV files of counts, for `counter import` and `counter diff`. It asks no node.

files.py       Reads a file for a subcommand, and reports what is wrong with it. Start here.
reading.py     Parses the lines, and adds up the rows.
layout.py      Finds the file's separator, its header and its columns.
cells.py       Rewrites each name, start and count in one standard spelling.
midnights.py   Decides whether a timestamp at midnight is a date or an instant.
totals.py      Recognizes a row that adds up other rows.
formatting.py  Writes a row so that it is read as it was meant.
"""
