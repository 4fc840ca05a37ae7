"""The commands that read counters, now or over a period."""

import json
from collections.abc import Iterable
from datetime import datetime
from typing import Any

import click

from ..times import format_timestamp
from .options import NAME, Invocation

TIME_HELP = "TIME is a month (2026-11), a date (2026-11-03), an RFC 3339 time or Unix time."

prefix_argument = click.argument("prefix", type=NAME, default="")
window_option = click.option(
    "--window", metavar="WIDTH", help="Only this width, such as 1d, or `none` for plain counters."
)


class ReadCommand(click.Command):
    """A command that takes a period and `--fresh`, and passes them on as keyword arguments.

    `--fresh` and `--fresh=active` are two flags internally. If `--fresh` took an optional value,
    click would read NAME in `get --fresh NAME` as that value.
    """

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.epilog = TIME_HELP
        option = click.Option
        self.params += [
            option(["--at"], metavar="TIME", help="The window that contains TIME."),
            option(["--last"], type=int, metavar="N", help="The last N windows, up to now."),
            option(["--from", "start"], metavar="TIME", help="The windows from TIME on."),
            option(["--to", "end"], metavar="TIME", help="With --from: stop before TIME."),
            option(["--fresh"], is_flag=True, help="Ask all nodes; =active skips dead ones."),
            option(["--fresh-active"], is_flag=True, hidden=True),
        ]

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        args = ["--fresh-active" if arg == "--fresh=active" else arg for arg in args]
        return super().parse_args(ctx, args)

    def invoke(self, ctx: click.Context) -> Any:
        if ctx.params.pop("fresh_active"):
            ctx.params["fresh"] = "active"
        return super().invoke(ctx)


@click.command(cls=ReadCommand)
@click.argument("names", type=NAME, nargs=-1, required=True)
@click.pass_obj
def get(invocation: Invocation, /, names: tuple[str, ...], **options: Any) -> None:
    """Print the values of counters, or their sums over a period."""
    counters = invocation.connect()
    counts = {name: counters.count(name, **options) for name in names}
    if len(counts) == 1 and not invocation.json:
        click.echo(counts[names[0]])
    else:
        invocation.print_counts(counts.items())


@click.command(cls=ReadCommand)
@prefix_argument
@window_option
@click.pass_obj
def ls(invocation: Invocation, /, prefix: str, **options: Any) -> None:
    """List counters by name."""
    invocation.print_counts(invocation.connect().counts(prefix, **options))


@click.command(cls=ReadCommand)
@prefix_argument
@click.option("-n", "limit", default=10, show_default=True, help="How many to list.")
@window_option
@click.pass_obj
def top(invocation: Invocation, /, prefix: str, limit: int, **options: Any) -> None:
    """List the largest counters."""
    invocation.print_counts(invocation.connect().top(prefix, limit, **options))


@click.command("sum", cls=ReadCommand)
@prefix_argument
@click.option("--by-window", is_flag=True, help="Print each window's sum instead of the total.")
@window_option
@click.pass_obj
def sum_counts(invocation: Invocation, /, prefix: str, by_window: bool, **options: Any) -> None:
    """Add up the counters with a prefix."""
    result = invocation.connect().sum(prefix, **options)
    windows = format_windows(result.windows)
    if invocation.json:
        click.echo(json.dumps(vars(result) | {"windows": windows}))
    elif by_window and windows:
        invocation.print_counts(windows)
    else:
        click.echo(result.total)


@click.command(cls=ReadCommand)
@click.argument("name", type=NAME)
@click.option("--csv", is_flag=True, help="Print CSV.")
@click.pass_obj
def history(invocation: Invocation, /, name: str, csv: bool, **options: Any) -> None:
    """List the windows of a counter such as visits@1d."""
    if "@" not in name:
        raise click.UsageError("history needs a windowed counter, such as NAME@1d")
    windows = format_windows(invocation.connect().windows(name, **options))
    if invocation.json:
        click.echo(json.dumps(windows))
    elif csv:
        click.echo("\n".join(["start,count", *(f"{start},{count}" for start, count in windows)]))
    else:
        invocation.print_counts(windows)


def format_windows(windows: Iterable[tuple[datetime, int]]) -> list[tuple[str, int]]:
    """Return the windows with their starts as RFC 3339 timestamps."""
    return [(format_timestamp(start), count) for start, count in windows]
