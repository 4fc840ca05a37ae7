"""Tunes the garbage collector for the subcommands that keep many rows in memory."""

import gc
from collections.abc import Callable
from functools import wraps

GC_THRESHOLD = 100_000


def holds_many_rows[**Params](function: Callable[Params, None]) -> Callable[Params, None]:
    """Decorate a subcommand's function, so that the garbage collector runs rarely.

    With its default threshold, the collector keeps rescanning the rows. But a subcommand that polls
    needs that default, or its failed connections pile up during an outage.
    """

    @wraps(function)
    def run(*args: Params.args, **kwargs: Params.kwargs) -> None:
        gc.set_threshold(GC_THRESHOLD)
        function(*args, **kwargs)

    return run
