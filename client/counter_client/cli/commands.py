"""The entry point and the commands that change or watch counters."""

import io
import re
import subprocess
import sys
from typing import Any

import click
from click.shell_completion import (
    BashComplete,
    CompletionItem,
    add_completion_class,
    shell_complete,
)

from .. import __version__
from ..results import CounterError, MayHaveCounted, NotSafeYet, Unreachable
from .options import (
    NAME,
    ExitStatus,
    Invocation,
    discard_unwritable_output,
    global_options,
    report,
    tolerate_output_errors,
)
from .reads import get, history, ls, sum_counts, top
from .status import forget, status
from .transfer import export_counts, import_counts

MAX_NAMES_SHOWN = 10
EPILOG = """\b
Exit status:
  0    success
  1    rejected; nothing was counted
  2    invalid usage
  3    `status` found a problem
  4    counted, but --acks or --durable timed out
  69   no node was reachable; nothing was counted
  75   possibly or partly counted; the error shows how to retry safely
  130  interrupted; writes show the same command as for 75

\b
Environment (options take precedence):
  COUNTER_SERVERS, COUNTER_TOKEN, COUNTER_TOKEN_FILE, COUNTER_CA,
  COUNTER_TIMEOUT
"""

ERROR_STATUSES: dict[type[CounterError], ExitStatus] = {
    NotSafeYet: ExitStatus.NOT_SAFE_YET,
    Unreachable: ExitStatus.UNREACHABLE,
}


class Commands(click.Group):
    """A group whose commands accept the global options and tolerate a closed pipe."""

    def add_command(self, cmd: click.Command, name: str | None = None) -> None:
        cmd.params += global_options()
        super().add_command(cmd, name)

    def invoke(self, ctx: click.Context) -> Any:
        try:
            return super().invoke(ctx)
        except BrokenPipeError:  # as in `counter ls | head`, where click would exit with 1
            discard_unwritable_output()
            return ExitStatus.OK


@click.group(
    cls=Commands,
    params=global_options(),
    epilog=EPILOG,
    context_settings={"help_option_names": ["-h", "--help"]},
)
@click.version_option(__version__, message="counter %(version)s")
def counter() -> None:
    """Read and update the counters in a counter-server cluster."""


for subcommand in (
    get,
    ls,
    top,
    sum_counts,
    history,
    export_counts,
    import_counts,
    status,
    forget,
):
    counter.add_command(subcommand)


@counter.command(context_settings={"ignore_unknown_options": True})
@click.argument("name", type=NAME)
@click.argument("amount", default=1)
@click.option("--at", metavar="TIME", help="When it happened, such as 2026-11-03.")
@click.option("--min", type=int, metavar="N", help="Fail if the result would be below N.")
@click.option("--max", type=int, metavar="N", help="Fail if the result would be above N.")
@click.option("--key", help="Idempotency key: runs with the same key count once.")
@click.option("--key-ttl", type=int, metavar="S", help="Keep the key for S seconds.")
@click.option("--acks", default=1, metavar="N", help="Wait until N nodes have applied it.")
@click.option("--durable", is_flag=True, help="Wait until it is on disk.")
@click.pass_obj
def incr(
    invocation: Invocation, /, name: str, amount: int, key: str | None, **options: Any
) -> None:
    """Add AMOUNT (default: 1) to a counter and print its value."""
    # Unknown options are let through so that AMOUNT can be negative. Without this check, a
    # mistyped option would become the counter's name.
    if re.match(r"-\D", name) and "--" not in invocation.arguments:
        raise click.NoSuchOption(name)
    key = key or invocation.generate_key()
    counters = invocation.connect(writing=True)
    count = counters.increment(name, amount, key=key, **options)
    with tolerate_output_errors():
        invocation.print_count(name, count)


@counter.command()
@click.argument("name", type=NAME)
@click.option("--to", default=0, metavar="N", help="The new value.")
@click.option("--at", metavar="TIME", help="The window to set, instead of the current one.")
@click.option("--key", help="Idempotency key: runs with the same key reset once.")
@click.pass_obj
def reset(invocation: Invocation, name: str, to: int, at: str | None, key: str | None) -> None:
    """Set a counter or one window to 0 or another value."""
    key = key or invocation.generate_key()
    count = invocation.connect(writing=True).reset(name, to, at=at, key=key)
    with tolerate_output_errors():
        invocation.print_count(name, count)


@counter.command()
@click.argument("name", type=NAME, required=False)
@click.option("--key", help="Idempotency key: runs with the same key delete NAME once.")
@click.option("--prefix", type=NAME, metavar="PREFIX", help="Delete all counters with a prefix.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation.")
@click.pass_obj
def delete(
    invocation: Invocation, name: str | None, key: str | None, prefix: str | None, yes: bool
) -> int:
    """Erase counters with all their windows."""
    if name and not prefix:
        key = key or invocation.generate_key()
        invocation.connect(writing=True).delete(name, key=key)
        return ExitStatus.OK
    if name or key or not prefix:  # an empty prefix is more likely an unset variable than a wish
        raise click.UsageError("delete takes either NAME [--key KEY] or a non-empty --prefix")
    names = [name for name, _ in invocation.connect().counts(prefix)]
    if names and not yes and not confirm_deletion(names):
        return ExitStatus.REFUSED
    counters = invocation.connect(writing=True)
    for number, name in enumerate(names, start=1):
        counters.delete(name)
        invocation.progress = f"deleting {number:,} of {len(names):,} counters"
    with tolerate_output_errors():
        click.echo(f"counters deleted: {len(names):,}")
    return ExitStatus.OK


def confirm_deletion(names: list[str]) -> bool:
    """Show the first few names, and ask whether to delete them all."""
    lines = names[:MAX_NAMES_SHOWN]
    if len(names) > len(lines):
        lines.append(f"... and {len(names) - len(lines):,} more")
    click.echo("\n".join(lines), err=True)
    return click.confirm("Delete these counters with all their windows?", err=True)


@counter.command()
@click.argument("name", type=NAME)
@click.argument("command", nargs=-1, metavar="[-- COMMAND...]")
@click.option("--until", type=int, metavar="N", help="Stop at N or more, then run COMMAND.")
@click.pass_obj
def watch(invocation: Invocation, name: str, command: tuple[str, ...], until: int | None) -> int:
    """Print a counter's value whenever it changes."""
    if command and "--" not in invocation.arguments:
        raise click.UsageError("watch takes one name; put -- before a command to run")
    if command and until is None:
        raise click.UsageError("running a command requires --until N")
    for count in invocation.connect().watch(name):
        invocation.print_count(name, count)
        if until is not None and count >= until:
            break
    return subprocess.run(command).returncode if command else ExitStatus.OK


@add_completion_class
class NameAwareBashComplete(BashComplete):
    """Completes names that contain colons, which Bash treats as word separators."""

    def get_completions(self, args: list[str], incomplete: str) -> list[CompletionItem]:
        *args, word = rejoin_at_colons([*args, incomplete])
        items = super().get_completions(args, word)
        # Bash replaces only the text after the last colon.
        start = word.rfind(":") + 1
        return [CompletionItem(item.value[start:], item.type) for item in items]


def rejoin_at_colons(pieces: list[str]) -> list[str]:
    """Undo Bash's word splitting: ["get", "a", ":", "b"] becomes ["get", "a:b"]."""
    words: list[str] = []
    for piece in pieces:
        if words and (piece.startswith(":") or words[-1].endswith(":")):
            words[-1] += piece
        else:
            words.append(piece)
    return words


@counter.command()
@click.argument("shell", type=click.Choice(["bash", "zsh", "fish"]))
def completion(shell: str) -> int:
    """Print a script that completes commands and counter names.

    For example, add this to ~/.bashrc: source <(counter completion bash)
    """
    return shell_complete(
        counter,
        ctx_args={},
        prog_name="counter",
        complete_var="_COUNTER_COMPLETE",
        instruction=f"{shell}_source",
    )


def run(arguments: list[str] | None = None) -> int:
    """Run a command line, by default `sys.argv`, and return the exit status."""
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(encoding="utf-8", errors="surrogateescape")
    invocation = Invocation(list(sys.argv[1:] if arguments is None else arguments))
    try:
        result = counter.main(
            invocation.arguments, prog_name="counter", standalone_mode=False, obj=invocation
        )
        return int(result or ExitStatus.OK)
    except CounterError as error:
        report(error)
        if invocation.progress:
            report(f"stopped after {invocation.progress}")
        if invocation.progress or isinstance(error, MayHaveCounted):
            report(f"to retry safely, run: {invocation.retry_command()}")
            return ExitStatus.MAY_HAVE_COUNTED
        if isinstance(error, Unreachable):
            report("specify a node with --servers or COUNTER_SERVERS")
        return ERROR_STATUSES.get(type(error), ExitStatus.REFUSED)
    except click.ClickException as error:
        error.show()
        return ExitStatus.USAGE
    except (OSError, ValueError) as error:
        discard_unwritable_output()
        report(error)
        return ExitStatus.USAGE
    except click.Abort:
        if invocation.is_writing:
            report(f"possibly counted; to retry safely, run: {invocation.retry_command()}")
        return ExitStatus.INTERRUPTED
