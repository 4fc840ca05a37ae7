"""Unpacks earlier releases from the repository's history, so that tests can run their nodes."""

import subprocess
import sys

from tests.helpers import PROGRAM, MissingProgram, require_program, run_program

ROOT = PROGRAM.parent
COMMITS = {
    "2.0": "394226f5",
    "2.1": "77acf138",
    "3.0": "e7d40bda",
    "3.1": "0092293a",
    "4.0": "575009c2",
    "4.1": "a737edb9",
    "5.3": "279759b2",
    "5.4": "43d61db9",
    "7.0": "5c0a8da0",
    "7.1": "6c77434a",
    "7.2": "0fdd472b",
    "7.3": "46d8978e",
}


def unpack(version, folder):
    """Unpack a release below `folder`, and return the command that runs its server."""
    commit = COMMITS[version]
    lookup = [require_program("git"), "cat-file", "-e", commit]
    if subprocess.run(lookup, cwd=ROOT, capture_output=True).returncode != 0:
        raise MissingProgram(f"counter-server {version}, which only a clone with history has")

    archive = folder / f"release-{version}.tar"
    run_program("git", "archive", f"--prefix={commit}/", f"--output={archive}", commit, cwd=ROOT)
    run_program("tar", "-xf", archive, cwd=folder)
    return (sys.executable, folder / commit / "counter_server.py")
