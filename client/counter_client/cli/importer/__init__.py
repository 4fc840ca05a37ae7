"""`counter import`, which loads counts from a CSV file, and the reader that `counter diff` shares.

command.py      The subcommand, which lists the steps of an import. Start here.

These read a file. All but the first only raise errors, and never print or exit:

files.py        Reads a file for a subcommand, and reports what is wrong with it.
reading.py      Parses the lines, and adds up the rows.
layout.py       Finds the file's separator, its header and its columns.
cells.py        Rewrites each name, start and count in one standard spelling.
midnights.py    Decides whether a timestamp at midnight is a date or an instant.
totals.py       Recognizes a row that adds up other rows.

These send the rows to the nodes:

checking.py     Asks the nodes, before any write, what exists and what they would reject.
rejections.py   Lists the rejected rows, and gives advice.
set_windows.py  Keeps --set from overwriting a window with only a part of its rows.
key.py          Binds an import's key to its rows, so that no other rows can use the key.
writing.py      Writes the batches.
replays.py      Finds the counters that were erased after an earlier run had added to them.
summary.py      Reports what became of the rows.
"""
