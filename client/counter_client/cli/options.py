"""The options and arguments that several subcommands share."""

import logging
import secrets
from collections.abc import Callable

import click

from .. import CounterError, Counters

COMPLETION_DEADLINE_S = 1
MAX_COMPLETIONS = 1000


def complete_name(_context: click.Context, _parameter: click.Parameter, prefix: str) -> list[str]:
    """Return the names of the largest counters with a prefix, for shell completion."""
    logging.disable()  # A warning would garble the line that the user is typing.
    try:
        counters = Counters(deadline=COMPLETION_DEADLINE_S, fail_fast=True)
        largest = counters.top(prefix, limit=MAX_COMPLETIONS)
    except (CounterError, OSError, ValueError):
        return []
    return [name for name, _ in largest]


def ensure_key(_context: click.Context, _parameter: click.Parameter, key: str | None) -> str:
    """Return the value of --key, or else a random idempotency key.

    The library could generate the key, but its keys expire after about two minutes. A key that is
    passed in gets the nodes' default TTL, which leaves a person enough time to retry.
    """
    return key or secrets.token_hex(16)


name_argument = click.argument("name", shell_complete=complete_name)
json_option = click.option("--json", "as_json", is_flag=True, help="Print JSON.")
by_option = click.option("--by", metavar="N", help="Group by the Nth segment, or by several: 2,3.")
key_option = click.option(
    "--key", callback=ensure_key, help="Idempotency key: runs with the same key count once."
)


def increment_options(command: Callable[..., None]) -> Callable[..., None]:
    """Add the options that `incr` and `batch` have in common."""
    options = [
        click.option("--at", metavar="TIME", help="When it happened, such as 2026-11-03."),
        key_option,
        click.option("--key-ttl", type=int, metavar="S", help="Keep the key for S seconds."),
        click.option("--acks", default=1, metavar="N", help="Wait until N nodes have applied it."),
        click.option("--durable", is_flag=True, help="Wait until it is on disk."),
    ]
    for option in reversed(options):  # Decorators are applied from the bottom up.
        command = option(command)
    return command
