"""The node as a program on an operating system.

process.py       start-up checks, signals and the supervision of threads
logs.py          log formats, and a rate limit for warnings
files.py         reading files, with errors that say what an unusable one seems to be
portability.py   the calls that only some systems have
"""
