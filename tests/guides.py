"""Runs the commands of a guide in a shell, as a reader would, but with free ports."""

import contextlib
import os
import re
import signal
import subprocess
import sys

from tests.docs.pages import ROOT, UUID, find_commands
from tests.helpers import PROGRAM

DOCUMENTED_PORTS = ["8080", "8081", "8082", "8083"]
FIRST_NODE = "http://127.0.0.1:8080"
CODE_BLOCK = re.compile(r"^```(sh|python)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
# The offset is that of Los Angeles, in summer or in winter.
DATE_OR_VERSION = re.compile(r"\d{4}-\d\d-\d\d|-0[78]:00\b|\b\d+\.\d+\.\d+(?:\.dev\d+)?(?=\s)")


def find_steps(text):
    """Return (command, output) for each step. The output is None if the guide shows none."""
    steps = []
    for block in CODE_BLOCK.finditer(text):
        if block[1] == "python":
            steps.append((f"python - <<'END'\n{block[2]}END", None))
        else:
            steps += [(command, output or None) for command, output in find_commands(block[0])]
    return steps


def normalize(output):
    output = UUID.sub("*", output)
    return [line.split() for line in DATE_OR_VERSION.sub("*", output).splitlines()]


def run_in_one_shell(commands, folder, servers):
    """Return each command's output, and kill the nodes that the commands leave running."""
    installed = {"python": "", "counter": "-m counter_client", "counter-server": f'"{PROGRAM}"'}
    for name, arguments in installed.items():
        (folder / name).write_text(f'#!/bin/sh\nexec "{sys.executable}" {arguments} "$@"')
        (folder / name).chmod(0o755)
    environment = os.environ | {
        "PATH": f"{folder}:{os.environ['PATH']}",
        "PYTHONPATH": str(ROOT / "client"),
        "COUNTER_SERVERS": servers,
    }
    script = "".join(f"exec > {index}.out\n{command}\n" for index, command in enumerate(commands))
    with subprocess.Popen(
        ["bash", "-exc", script], cwd=folder, env=environment, start_new_session=True
    ) as shell:
        try:
            assert shell.wait() == 0
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(shell.pid, signal.SIGKILL)
    return [(folder / f"{index}.out").read_text() for index in range(len(commands))]


def use_ports(text, ports):
    # `counter status` sorts the nodes by address.
    real_ports = dict(zip(DOCUMENTED_PORTS, sorted(ports), strict=False))
    return re.sub(r"\b808\d\b", lambda match: real_ports[match[0]], text)


def follow(text, ports, folder):
    steps = find_steps(use_ports(text, ports))
    assert steps[-1][1], "the guide does not end in a check"
    commands = [command for command, _ in steps]
    outputs = run_in_one_shell(commands, folder, use_ports(FIRST_NODE, ports))
    for (command, shown), printed in zip(steps, outputs, strict=True):
        if shown is None:
            assert '"title": ' not in printed, command  # Every error response has this field.
        else:
            assert normalize(printed) == normalize(shown), f"{command}\n{printed}"
