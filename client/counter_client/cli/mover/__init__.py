"""`counter move`, which renames or merges counters while they are in use.

Each window's count is added to NEW and subtracted from OLD in the same atomic batch. So the sum of
the two is right after any crash, and a second run moves only what is left. Even a count that two
runs have both moved is corrected: OLD is then negative, and the next read moves that too. Nothing
is reset or deleted, since that would also erase the increments that arrive meanwhile.

    command.py   The options, the order of the steps, and the messages.
    renaming.py  Checks OLD and NEW, and gives each counter its new name.
    reading.py   Finds the counts that OLD still has.
    writing.py   Checks and sends the batches.
"""
