"""The data file, which keeps the counts across a restart of the whole cluster.

datafile.py     Keeps the file up to date while the node runs. Start here.
database.py     The file's format, and the SQL that reads and writes it.
loading.py      Reads the file when the node starts.
locking.py      Keeps other nodes from using the same file.
tampering.py    Notices when another program deletes, replaces or modifies the file.
erasure.py      Decides when to vacuum the file, which erases the names of deleted counters.
resuming.py     Lets a lone node continue its replica after a restart.
backups.py      Copies the file, for --backup.
"""
