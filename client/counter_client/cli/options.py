"""The options, output formats and exit statuses that all commands share."""

import contextlib
import enum
import itertools
import json
import logging
import math
import os
import re
import shlex
import sys
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import Any

import click
from click.shell_completion import CompletionItem

from ..client import Counters
from ..results import Count, CounterError
from ..transport.node import log
from ..transport.sessions import new_key
from ..transport.settings import read_token

MAX_COMPLETIONS = 1000
COMPLETION_TIMEOUT_S = 1.0
DEFAULT_TIMEOUT_S = 10.0
# While no node is listening, a read gives up after this fraction of the timeout. A write keeps
# trying for the whole timeout.
READ_CONNECT_FRACTION = 0.2


class ExitStatus(enum.IntEnum):
    """Exit statuses. 69 and 75 are EX_UNAVAILABLE and EX_TEMPFAIL from sysexits.h."""

    OK = 0
    REFUSED = 1
    USAGE = 2
    UNHEALTHY = 3
    NOT_SAFE_YET = 4
    UNREACHABLE = 69
    MAY_HAVE_COUNTED = 75
    INTERRUPTED = 130


@dataclass
class Invocation:
    """One run of the command: its raw arguments and the values of the global options."""

    arguments: list[str] = field(default_factory=list)
    servers: str | None = None
    token_file: str | None = None
    ca: str | None = None
    timeout: float | None = None
    json: bool = False
    debug: bool = False
    quiet: bool = False
    is_writing: bool = False
    progress: str = ""  # what a command of several writes has done so far: "deleting 2 of 5 ..."

    def connect(self, writing: bool = False) -> Counters:
        """Return a client that is closed when the command ends."""
        logging.basicConfig(format="counter: %(message)s")
        if self.debug:
            log.setLevel(logging.DEBUG)
        elif self.quiet:
            log.setLevel(logging.ERROR)
        else:
            log.setLevel(logging.NOTSET)
        self.is_writing = writing
        timeout = self.timeout or float(os.environ.get("COUNTER_TIMEOUT") or DEFAULT_TIMEOUT_S)
        counters = Counters(
            self.servers,
            token=read_token(self.token_file) if self.token_file else None,
            ca_file=self.ca,
            deadline=timeout,
            connect_deadline=math.inf if writing else timeout * READ_CONNECT_FRACTION,
            discover=False,
        )
        return click.get_current_context().with_resource(counters)

    def generate_key(self) -> str:
        """Return a new idempotency key, and include it in `retry_command`."""
        key = new_key()
        # Options must come before a "--".
        end = self.arguments.index("--") if "--" in self.arguments else len(self.arguments)
        self.arguments[end:end] = ["--key", key]
        return key

    def retry_command(self) -> str:
        """Return a shell command that safely repeats this one, minus any token in a URL."""
        arguments = self.arguments
        for credentials in re.findall(r"(?:\w+://)?([^\s,]*@)", self.servers or ""):
            arguments = [argument.replace(credentials, "") for argument in arguments]
        return shlex.join(["counter", *arguments])

    def print_count(self, name: str, count: Count) -> None:
        """Print a value, with the details of its write if the output is JSON."""
        details = {"name": name, "count": count, **vars(count)}
        click.echo(json.dumps(details) if self.json else count)

    def print_counts(self, counts: Iterable[tuple[str, int]]) -> None:
        """Print names and values as tab-separated lines or one JSON object."""
        if self.json:
            click.echo(json.dumps(dict(counts)))
            return
        for name, count in counts:
            click.echo(f"{name}\t{count}")


def report(message: object) -> None:
    """Print an error message."""
    click.echo(f"counter: {message}", err=True)


def discard_unwritable_output() -> None:
    """Drop output that cannot be flushed, or Python would retry at exit and return 120."""
    try:
        sys.stdout.flush()
    except OSError:
        with open(os.devnull, "wb") as devnull:
            os.dup2(devnull.fileno(), sys.stdout.fileno())


@contextlib.contextmanager
def tolerate_output_errors() -> Iterator[None]:
    """Turn a failure to print a write's result into a warning.

    After a non-zero exit status, the caller might repeat a write that was already counted.
    """
    try:
        yield
    except OSError as error:
        discard_unwritable_output()
        if not isinstance(error, BrokenPipeError):
            report(f"the command succeeded, but its result could not be printed: {error}")


def global_options() -> list[click.Option]:
    """Return the options that are accepted both before and after the command name."""

    def store(context: click.Context, parameter: click.Parameter, value: object) -> None:
        if value:
            setattr(context.ensure_object(Invocation), str(parameter.name), value)

    def option(*names: str, **settings: Any) -> click.Option:
        return click.Option(names, expose_value=False, callback=store, **settings)

    seconds = click.FloatRange(0, min_open=True)
    return [
        option("--servers", metavar="URL,...", help="Nodes to connect to."),
        option("--token-file", metavar="FILE", help="Read the API token from FILE."),
        option("--ca", metavar="FILE", help="Certificates to trust for HTTPS."),
        option("--timeout", type=seconds, metavar="SECONDS", help="Deadline (default: 10)."),
        option("--json", is_flag=True, help="Print JSON."),
        option("--debug", is_flag=True, help="Log each request as a curl command."),
        option("-q", "--quiet", is_flag=True, help="Suppress warnings and progress."),
    ]


class CounterName(click.types.StringParamType):
    """A counter name or prefix, which the shell can complete from the cluster."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> str:
        try:
            return os.fsencode(value).decode()  # Python decoded argv using the locale
        except UnicodeError:
            return str(value)

    def shell_complete(
        self, ctx: click.Context, param: click.Parameter, incomplete: str
    ) -> list[CompletionItem]:
        invocation = ctx.ensure_object(Invocation)
        invocation.timeout = COMPLETION_TIMEOUT_S
        invocation.quiet = True
        try:
            with ctx:
                counts = itertools.islice(invocation.connect().counts(incomplete), MAX_COMPLETIONS)
                return [CompletionItem(name) for name, _ in counts]
        except (CounterError, OSError, ValueError):
            return []


NAME = CounterName()
