"""The command line: choosing a command, and turning its errors into an exit status."""

import os
import sqlite3
import sys
from collections.abc import Callable

from counter.cli.check import run_check
from counter.cli.running import Runnable, run_node
from counter.config import Config, parse_arguments
from counter.datafile.backups import run_transfer
from counter.datafile.database import DataFileError
from counter.system import process


def run_command(arguments: list[str], build_node: Callable[[Config], Runnable]) -> int:
    """Run a node or the `check`, `backup` or `restore` command. Returns the exit status."""
    process.exit_on_signals()
    os.umask(0o077)  # other users must not read the data file
    try:
        match arguments:
            case ["check", *options]:
                run_check(options)
            case ["backup" | "restore" as command, *options]:
                run_transfer(command, options)
            case _:
                return run_node(parse_arguments(arguments), build_node)
        return 0
    except (DataFileError, OSError, ValueError, sqlite3.Error) as error:
        print(f"counter_server.py: {error}", file=sys.stderr)
        if isinstance(error, DataFileError):
            return error.status
        return 2 if isinstance(error, ValueError) else 1  # 2 means invalid options or input
