"""Builds the options of `counter import`."""

import re


def add(key="monday"):
    return ["--add", "--key", key]


def advised(errors):
    """Return the options with which a plain import has said to finish it."""
    return add(re.search("--add --key ([0-9a-f]{32})", errors)[1])
