"""Runs a command, and writes its peak memory in KiB to a file.

    python peak_memory.py FILE COMMAND...

Linux counts the memory of the process that starts a command toward the command's peak. A job holds
all of its test data, so it starts commands through this small process.
"""

import os
import sys

path, *command = sys.argv[1:]
_, status, usage = os.wait4(os.posix_spawn(command[0], command, os.environ), 0)
with open(path, "w") as file:
    file.write(str(usage.ru_maxrss))
sys.exit(os.waitstatus_to_exitcode(status))
