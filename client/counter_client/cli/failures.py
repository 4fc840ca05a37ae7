"""How the command fails: its exit statuses, and its wording of the client's errors.

The status tells a script whether anything was counted. A node's message is written for callers of
the HTTP API, so its parameters and its advice are translated into the subcommand's options.
"""

import contextlib
import enum
import re
import sys
from collections.abc import Iterator
from types import FrameType
from typing import NoReturn

import click

from ..errors import CounterError, MayHaveCounted, NotSafeYet, Refused, Unreachable
from ..problems import Problem
from ..transport.results import PEER_PROBLEMS
from .output import warn

# A parameter in a node's message, as in "give only one of `at`..." and "limit must be...".
PARAMETER = re.compile(r"`(\w+)`|^([\w-]+)(?:=true)?(?= must be | requires )")


class ExitStatus(enum.IntEnum):
    """Exit statuses. 69 and 75 are EX_UNAVAILABLE and EX_TEMPFAIL from sysexits.h."""

    REFUSED = 1
    USAGE = 2
    UNHEALTHY = 3
    NOT_SAFE_YET = 4
    VIEWS_DIFFER = 5
    UNREACHABLE = 69
    MAY_HAVE_COUNTED = 75
    INTERRUPTED = 130


class Stop(Exception):
    """Ends a command that running again would not help. The arguments are the message's lines.

    The lines include their own advice. The exit status is 1, or 75 if this run has changed a count.
    """


def fail(status: ExitStatus, *messages: object) -> NoReturn:
    """Print each message as a line on standard error, and exit."""
    for message in messages:
        warn(message)
    sys.exit(status)


def raise_interrupt(_number: int, _frame: FrameType | None) -> NoReturn:
    """Handle a signal by raising KeyboardInterrupt, and from then on hide finalizers' tracebacks.

    The exception can be raised inside a finalizer. It can also cut a constructor short, so that the
    object's finalizer misses an attribute. In both cases, Python would print a traceback. In the
    first, it also discards the exception, so the user is told to interrupt the command again.
    """
    sys.unraisablehook = _warn_if_signal_was_missed
    raise KeyboardInterrupt


def _warn_if_signal_was_missed(error: sys.UnraisableHookArgs) -> None:
    if error.exc_type is KeyboardInterrupt:
        warn("missed an interrupt; if the command goes on, interrupt it again")


@contextlib.contextmanager
def advise_retry(advice: str) -> Iterator[None]:
    """Exit with `advice` if the single write in the block is interrupted, or may have counted."""
    try:
        yield
    except MayHaveCounted as error:
        fail(ExitStatus.MAY_HAVE_COUNTED, error, advice)
    except KeyboardInterrupt:
        fail(ExitStatus.INTERRUPTED, advice)


def status_of(error: CounterError) -> ExitStatus:
    """Return the exit status for a failed request, if the command has written nothing else."""
    match error:
        case Refused() if error.type != Problem.PEERS_DEAD:
            return ExitStatus.REFUSED
        case Refused() | Unreachable():
            return ExitStatus.UNREACHABLE
        case NotSafeYet():
            return ExitStatus.NOT_SAFE_YET
    return ExitStatus.MAY_HAVE_COUNTED


def describe_error(error: CounterError) -> list[str]:
    """Return the lines of the message for a failed request, with advice that suits the command."""
    # The first two types come only from reads, and end in advice for HTTP, as in "; add window=1d".
    problem = str(error).rsplit("; ", maxsplit=1)[0]
    match error:
        case Refused(type=Problem.PEERS_DEAD) if "fresh" in click.get_current_context().params:
            return [f"{problem}; --fresh=active reads without them"]
        case Refused(type=Problem.PEERS_DEAD):
            return [problem]
        case Refused(type=Problem.MIXED_WIDTHS):
            return [f"{problem}; choose one with --window"]
        case Refused(type=Problem.TOKEN_MISSING):
            return [
                f"{error}; this command takes the token from COUNTER_TOKEN,"
                " and ignores a COUNTER_TOKEN_FILE that is a node's list of tokens"
            ]
        case Unreachable() if error.type not in (Problem.OVERLOADED, *PEER_PROBLEMS):
            advice = "check that the nodes in --servers or COUNTER_SERVERS are running"
            return [name_options(str(error)), advice]
    return [name_options(str(error))]


def name_options(message: str) -> str:
    """Replace the HTTP parameters in a node's message by the current command's options."""
    options: dict[str | None, str] = {"Idempotency-TTL": "--key-ttl"}
    for parameter in click.get_current_context().command.params:
        first = parameter.opts[0]  # This is like "--from", or for an argument like "prefix".
        shown = first if first.startswith("-") else first.upper()
        options |= {parameter.name: shown, first.lstrip("-"): shown}
    if "from" not in options:
        message = message.replace(", or read a period with `from` and `to`", "")
    return PARAMETER.sub(lambda match: options.get(match[1] or match[2], match[0]), message)
