"""Reads the pages of the manual, and finds the examples in them."""

import re

from tests.helpers import PROGRAM

ROOT = PROGRAM.parent
GUIDES = ROOT / "docs/guides"
UUID = re.compile("[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}")


def read(name):
    return (ROOT / name).read_text()


def find_blocks(text, language):
    return re.findall(rf"^```{language}\n(.*?)^```$", text, re.MULTILINE | re.DOTALL)


def unwrap(text):
    """Join the lines of each command that is continued with a backslash."""
    return text.replace("\\\n", "")


def find_commands(text):
    """Return (command, output) for each shell example. The output is "" if none is shown."""
    commands = []
    for block in find_blocks(text, "sh"):
        block = unwrap(block)
        if block.startswith("$ "):
            commands += re.findall(r"^\$ (.*)\n((?:(?!\$ ).*\n)*)", block, re.MULTILINE)
        else:
            commands += [(line, "") for line in block.splitlines()]
    return commands
