"""Checks the arguments of `counter move`, and gives each counter its new name."""

import shlex
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise

import click

from ...names import is_unique
from ..output import excerpt
from ..windows import respell_window

DETOUR = "moving/"


@dataclass(frozen=True)
class Renaming:
    """One OLD and its NEW. Both are names as the nodes list them, or else both are prefixes."""

    old: str
    new: str
    is_prefix: bool

    @property
    def window(self) -> str | None:
        """The `window` of a report on OLD, such as "1d". A prefix covers all widths."""
        if self.is_prefix:
            return None
        return self.old.partition("@")[2] or "none"

    def covers(self, name: str) -> bool:
        """Return whether a counter belongs to OLD."""
        return name.startswith(self.old) if self.is_prefix else name == self.old

    def apply(self, name: str) -> str:
        """Return the new name of a counter that belongs to OLD."""
        return self.new + name.removeprefix(self.old)


def parse_renamings(olds: Sequence[str], new: str, *, is_prefix: bool) -> list[Renaming]:
    """Return a renaming for each OLD, or raise a usage error."""
    names = [*olds, new]
    if not all(names):
        raise click.UsageError("OLD and NEW cannot be empty")
    if is_prefix:
        check_prefixes(names)
    else:
        names = list(map(respell_window, names))
        check_names(names)

    *olds, new = names
    return [Renaming(old, new, is_prefix) for old in olds]


def check_prefixes(prefixes: list[str]) -> None:
    # Replacing the prefix a@1d by b@1mo would change the width of the windows.
    if any("@" in prefix for prefix in prefixes):
        raise click.UsageError("a prefix cannot have an @; to move one counter, omit --prefix")
    # In sorted order, a prefix is directly followed by those that begin with it.
    for first, second in pairwise(sorted(prefixes)):
        if second.startswith(first):
            raise click.UsageError(
                f"the prefixes {excerpt(first)} and {excerpt(second)} overlap;"
                f" no prefix may begin with another{describe_detour(first, second, prefixes[-1])}"
            )


def describe_detour(outer: str, inner: str, new: str) -> str:
    """Return how to move between two nested prefixes, or "" unless exactly one of them is NEW."""
    if (outer == new) == (inner == new):
        return ""
    old = inner if outer == new else outer
    moves = [(old, DETOUR), (DETOUR, new)]
    if inner == new:
        # The first move also takes what writers have counted under NEW. Unless that goes back on
        # its own, the last move doubles its prefix, as in docs/v1/v1/.
        moves.insert(1, (DETOUR + new.removeprefix(old), new))
    return "\n".join(
        [
            f"\nSwitch your writers to NEW. Then take {old} through an unused prefix that you may"
            " write, and that has the --keep rule of OLD. Run each of these, even if counts are"
            " left or missing, and delete nothing before the last:",
            *(f"  counter move --prefix {shlex.join(each)}" for each in moves),
        ]
    )


def check_names(names: list[str]) -> None:
    for name in names:
        if is_unique(name):
            raise click.UsageError(
                f"{excerpt(name)} is a unique counter, whose members cannot be moved"
            )
    if len({name.partition("@")[1:] for name in names}) > 1:
        raise click.UsageError("OLD and NEW need windows of the same width, as in a@1d and b@1d")
    for first, second in pairwise(sorted(names)):
        if first == second:
            raise click.UsageError(f"{excerpt(first)} is given twice; name each counter once")
