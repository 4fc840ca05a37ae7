"""What the *bulk commands* share: import, import-log, move and delete, which write many batches.

runner.py    Takes a command through its phases, and decides how it exits. Start here.
client.py    Sends the batches, and remembers what it has written.
barriers.py  Waits until the writes would survive a crash.
"""
