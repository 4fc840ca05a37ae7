"""The data file, which keeps the counts across a restart of the whole cluster.

datafile.py         Keeps the file up to date while the node runs. Start here.
loading.py          Loads the file when the node starts.
file_format.py      The file's schema, metadata and checksums.
database.py         Opens the file, and has the SQL that writes to it.
verifying.py        Reads the file, and checks it for damage.
diagnosis.py        Explains an error with the file, and tells damage from other causes.
saved_members.py    Stores the node's peers and its own earlier ids in one list.
saved_options.py    Refuses a file that was written with another --cluster or --time-zone.
location.py         Finds the file again after the node's working folder has been deleted.
sidecars.py         Finds the other files that belong to the data file.
locking.py          Stops a second node from using the file.
saved_writer_id.py  The writer id that a standalone node saves for its next run.
erasure.py          Decides when to vacuum the file, which erases the names of deleted counters.
"""
