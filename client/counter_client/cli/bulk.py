"""Lets a command with many writes notice that a node's crash has lost some of them.

A node responds before it has replicated or saved a write, so a crash can lose its latest writes.
The client then goes on at another node, or at the restarted one, and no request fails.

But a write's id consists of a *writer id* and a sequence number, and no node continues the writer
id of a crashed node. So a crash shows as a change of writer id. After such a change, the command
ends with a read that waits for each writer's last write, which never arrives before earlier ones.

The command does not repeat lost writes by itself, because that could erase newer counts.
"""

from typing import Any

from ..client import Counters
from ..errors import CounterError
from ..transport.messages import Request, Response
from .base import Command
from .output import ExitStatus, advise_retry, fail, show_progress, warn


class BulkClient(Counters):
    """A client that remembers enough about its writes to check them later. Not thread-safe."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.last_ids: dict[str, str] = {}  # The id of the last write, by writer id.
        self.written_name: str | None = None  # The check needs a counter that the token may read.

    def _write(self, request: Request, **options: Any) -> Response:
        response = super()._write(request, **options)
        fields = response.fields
        if write_id := fields.get("id"):  # A dry run has no id.
            # In 2b36a8a0-8ad1-82a0-8000-000000000007, the last two groups are the sequence number.
            # Keep the highest, since a replayed write has the id of its first attempt.
            writer = write_id.rsplit("-", maxsplit=2)[0]
            self.last_ids[writer] = max(write_id, self.last_ids.get(writer, ""))
            # A deletion has a `name`. A batch has `counts`, which omits any rejected rows.
            names = [fields["name"]] if "name" in fields else fields["counts"]
            self.written_name = next(iter(names), self.written_name)
        return response


class BulkCommand(Command):
    """A subcommand that makes many writes, and then calls `fail_if_writes_were_lost`."""

    client_class = BulkClient


def fail_if_writes_were_lost(counters: BulkClient, remedy: str) -> None:
    """Exit with 75 if a write may be lost. `remedy` is like "run the command again"."""
    if len(counters.last_ids) < 2 or counters.written_name is None:
        return

    advice = f"to make sure that nothing is missing, {remedy}"
    with advise_retry(advice), show_progress("Checking the writes"):
        try:
            # count() would put the name in the path, where some proxies refuse an encoded slash.
            counters.count_many([counters.written_name], after=",".join(counters.last_ids.values()))
        except CounterError as error:
            if error.type == "/problems/token-missing":  # Anonymous callers may not use `after`.
                warn(f"cannot check the writes without a token; if a node has crashed, {remedy}")
                return
            problem = f"all writes were accepted, but checking them failed: {error}"
            if error.type == "/problems/not-arrived":
                problem = "some writes cannot be found; a node may have crashed and lost them"
            fail(ExitStatus.MAY_HAVE_COUNTED, problem, advice)
