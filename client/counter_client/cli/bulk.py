"""Lets a command with many writes notice that a node's crash has lost some of them.

A node responds before it has replicated or saved a write, so a crash can lose its latest writes.
The client then goes on at another node, or at the restarted one, and no request fails.

But the id of a write begins with a *writer id*, and no node continues the writer id of a crashed
node. So if all writes have the same writer id, no crash came between them. Otherwise, one read with
`after` checks the last write of each writer id. A node that has it also has the earlier ones.

The user has to run the command again, because repeating a write could erase newer counts.
"""

from typing import Any

from ..client import Counters
from ..errors import CounterError
from ..transport.messages import Request, Response
from .base import Command
from .output import ExitStatus, advise_retry, fail, show_progress, warn


class BulkClient(Counters):
    """A client that remembers enough about its writes to check them later. Not thread-safe.

    Attributes:
        last_ids: The id of the last write under each writer id.
        written_name: A counter that has been written, and so may be read, or None.
    """

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.last_ids: dict[str, str] = {}
        self.written_name: str | None = None

    def _write(self, request: Request, **options: Any) -> Response:
        response = super()._write(request, **options)
        fields = response.fields
        if write_id := fields.get("id"):  # A dry run has no id.
            # A replayed write has its original id, which may be lower than the previous write's.
            writer = write_id.rsplit("-", maxsplit=2)[0]
            self.last_ids[writer] = max(write_id, self.last_ids.get(writer, ""))
            # A deletion has a `name`. A batch has `counts`, which omits any rejected rows.
            names = [fields["name"]] if "name" in fields else list(fields["counts"])
            if names:
                self.written_name = names[0]
        return response


class BulkCommand(Command):
    """A subcommand that makes many writes, and then calls `fail_if_writes_were_lost`."""

    client_class = BulkClient


def fail_if_writes_were_lost(counters: BulkClient, remedy: str) -> None:
    """Exit with 75 if a write may be lost. `remedy` is like "run the command again"."""
    if len(counters.last_ids) < 2 or counters.written_name is None:
        return

    advice = f"to make sure, {remedy}"
    with advise_retry(advice, has_written=True), show_progress("Checking the writes"):
        try:
            counters.count(counters.written_name, after=",".join(counters.last_ids.values()))
        except CounterError as error:
            if error.type == "/problems/not-arrived":
                problem = "a node has failed, and may have lost some of the writes"
                fail(ExitStatus.MAY_HAVE_COUNTED, problem, advice)
            if error.type != "/problems/token-missing":  # Anonymous callers may not use `after`.
                raise
            warn(f"cannot check for lost writes without a token; if a node has crashed, {remedy}")
