"""`counter import`, which loads counts from a CSV file. ../csv_format/ reads the file.

command.py         The subcommand, which lists the steps of an import. Start here.
checking.py        Asks the nodes, before any write, what exists and what they would reject.
unix_midnights.py  Keeps daily sums with Unix times from landing a day early.
forecast.py        Refuses a file for which the nodes certainly have no room.
rejections.py      Lists the rejected rows, and gives advice.
set_windows.py     Keeps --set from overwriting a window with only a part of its rows.
key.py             Binds an import's key to its rows, so that no other rows can use the key.
writing.py         Adds the batches that no earlier run has added.
summary.py         Reports what became of the rows.
"""
