"""`counter import`, which loads counts from a CSV file.

command.py      The subcommand, which lists the steps of an import. Start here.
reading.py      Reads the file, and adds up its rows.
layout.py       Finds the file's separator, its header and its columns.
cells.py        Rewrites each name, start and count in one standard spelling.
totals.py       Recognizes a row that adds up other rows.
checking.py     Asks the nodes, before any write, what exists and what they would reject.
rejections.py   Lists the rejected rows, and gives advice.
set_windows.py  Keeps --set from overwriting a window with only a part of its rows.
key.py          Ties an import's key to its rows, so that no other rows can use the key.
writing.py      Writes the batches, and reports what became of the rows.
"""
