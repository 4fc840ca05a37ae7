"""Makes sure that the writes of an import, a move or a deletion survive a node's crash.

A node responds before it has replicated or saved a write, so a crash can lose its latest writes.
Waiting for a copy of each write would be slow, so a command waits only once, at its end. It sends a
*barrier*: a write of 0, which changes nothing, and which waits for a second node or the data file.
A node replicates and saves everything that it has at once, so that covers the earlier writes too.

A node may also crash in the middle of the command. The client then goes on at another node, or at
the restarted one, and no request fails. But a write's id consists of a *writer id* and a sequence
number, and no node continues the writer id of a crashed node. So after a change of writer id, the
command also waits for each writer's last write, which never arrives before earlier ones.

The command does not repeat lost writes by itself, because that could erase newer counts.
"""

import contextlib
import signal
import time
import traceback
from collections.abc import Iterator
from typing import Any, NamedTuple

import click

from ..client import Counters
from ..errors import CounterError, NotSafeYet, Refused
from ..keys import generate_key
from ..names import strip_window
from ..problems import Problem
from ..transport.messages import Request, Response
from ..transport.results import Fields
from ..transport.transport import Transport
from ..values import AnyRow, Row, encode_batch
from .base import KEY_TTL_S, Command, describe_outage, describe_refusal
from .output import (
    RETRY_ADVICE,
    ExitStatus,
    advise_retry,
    excerpt,
    exit_if_out_of_memory,
    fail,
    show_progress,
    warn,
)


class NodeStatus(NamedTuple):
    """What a bulk command needs to know about a node, such as where it can put a second copy.

    Attributes:
        has_peers: The node is part of a cluster.
        reaches_peer: Some peer is responding. None if the node does not tell this caller.
        has_data_file: The node runs with --data.
        has_same_keep: No peer is known to keep windows for another time than the node does.
    """

    has_peers: bool
    reaches_peer: bool | None
    has_data_file: bool
    has_same_keep: bool = True


class RecordingTransport(Transport):
    """A transport that remembers enough about its writes to confirm them later. Not thread-safe."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.last_ids: dict[str, str] = {}  # The id of the last write, by writer id.
        self.written_name: str | None = None  # A plain name that the token may read and write.
        self.retried_keys: set[str] = set()  # Those whose replay may be of our own failed attempt.

    def write(self, request: Request, **options: Any) -> Response:
        try:
            response = super().write(request, **options)
        finally:
            if request.may_have_counted and request.key:
                self.retried_keys.add(request.key.text)
        self._remember(response.fields)
        return response

    def _remember(self, fields: Fields) -> None:
        if write_id := fields.get("id"):  # A dry run has no id.
            # In 2b36a8a0-8ad1-82a0-8000-000000000007, the last two groups are the sequence number.
            # Keep the highest, since a replayed write has the id of its first attempt.
            writer = write_id.rsplit("-", maxsplit=2)[0]
            self.last_ids[writer] = max(write_id, self.last_ids.get(writer, ""))
            # A single deletion has a `name`. A batch has `counts`, which omits any rejected rows.
            names = [fields["name"]] if "name" in fields else fields["counts"]
            self.written_name = next(map(strip_window, names), self.written_name)


class BulkClient(Counters):
    """The client of a `BulkCommand`, whose writes `confirm_writes` can check. Not thread-safe."""

    transport_class = RecordingTransport
    transport: RecordingTransport

    def delete_batch(self, rows: list[AnyRow], **options: Any) -> None:
        """Erase the counters of some rows atomically. Each row has the amount 0 and no time."""
        body, _ordered_rows = encode_batch(rows)
        request = Request("POST", "/increments", query={"mode": "delete"}, body=body)
        self.transport.write(request, **options)

    def read_write_prefixes(self) -> list[str]:
        """Return the prefixes that the token may write, or [] for an anonymous caller."""
        try:
            return list(self.transport.read(Request("GET", "/permissions")).fields["write"])
        except Refused as error:
            if error.type != Problem.TOKEN_MISSING:
                raise
            return []

    def read_node_status(self) -> NodeStatus:
        """Describe the node to which requests currently go."""
        try:
            status = self.transport.read(Request("GET", "/peers")).fields
        except Refused:  # The caller has no token, or a gateway hides the nodes' addresses.
            ready = self.transport.read(Request("GET", "/readyz")).fields
            return NodeStatus(not ready["alone"], reaches_peer=None, has_data_file="data" in ready)
        return NodeStatus(
            has_peers=bool(status["peers"]),
            reaches_peer=any(peer["reachable"] for peer in status["peers"]),
            has_data_file=status["self"]["data"] is not None,
            # A 6.0 node in the same cluster lacks this field.
            has_same_keep=all(peer.get("same_keep", True) for peer in status["peers"]),
        )


class BulkCommand(Command):
    """A subcommand that may make many writes, and then calls `confirm_writes`.

    It makes its writes within `advise_retry`. From then on it says how to finish its work, whatever
    stops it: an error, Ctrl-C, SIGTERM or a lack of memory.
    """

    client_class = BulkClient

    def run(self, ctx: click.Context) -> None:
        previous_handler = signal.signal(signal.SIGTERM, signal.default_int_handler)
        try:
            with exit_if_out_of_memory():
                self._run_or_advise(ctx)
        finally:
            signal.signal(signal.SIGTERM, previous_handler)

    def _run_or_advise(self, ctx: click.Context) -> None:
        try:
            super().run(ctx)
        except CounterError:  # `advise_retry` lets one pass only if nothing has counted.
            raise
        except Exception as error:  # A traceback would exit with 1, for "nothing was counted".
            traceback.clear_frames(error.__traceback__)  # Free the rows, or printing may fail too.
            advice = ctx.meta.get(RETRY_ADVICE)
            has_written = bool(ctx.params["counters"].transport.last_ids)
            is_usage_error = isinstance(error, OSError | ValueError) and not has_written
            if not advice or is_usage_error:
                raise
            problem = "out of memory" if isinstance(error, MemoryError) else excerpt(repr(error))
            fail(ExitStatus.MAY_HAVE_COUNTED, f"unexpected error: {problem}", advice)


@contextlib.contextmanager
def before_writing(outcome: str) -> Iterator[None]:
    """If the block fails or is interrupted, exit with a status that means that nothing counted.

    Args:
        outcome: The last line of the message, such as "nothing was moved".
    """
    try:
        yield
    except Refused as error:
        fail(ExitStatus.REFUSED, describe_refusal(error), outcome)
    except CounterError as error:
        fail(ExitStatus.UNREACHABLE, *describe_outage(error), outcome)
    except KeyboardInterrupt:
        fail(ExitStatus.INTERRUPTED, outcome)


def confirm_writes(counters: BulkClient, remedy: str) -> None:
    """Exit with 75 if a write may be lost. `remedy` is like "run the same command again"."""
    advice = f"to make sure that nothing is missing, {remedy}"
    with advise_retry(advice), show_progress("Waiting until the writes are safe"):
        try:
            # A run that has found nothing left to write needs the barrier too. The run before it
            # may have failed right here, and left its writes in the memory of a single node.
            name = counters.transport.written_name or find_writable_name(counters)
            if name is None:
                return
            is_safe = wait_for_copy(counters, name)
            if len(counters.transport.last_ids) > 1:
                # A barrier covers only what its node has. So have the node fetch the writes that
                # went elsewhere, and check once more in case the second barrier fails over.
                wait_for_all_writers(counters, name)
                is_safe = wait_for_copy(counters, name)
                wait_for_all_writers(counters, name)
        except CounterError as error:
            if error.type == Problem.TOKEN_MISSING:  # Anonymous callers may not use `after`.
                warn(f"cannot check the writes without a token; if a node has crashed, {remedy}")
                return
            problem = f"all writes were accepted, but confirming them failed: {error}"
            if error.type == Problem.NOT_ARRIVED:
                problem = "some writes cannot be found; a node may have crashed and lost them"
            fail(ExitStatus.MAY_HAVE_COUNTED, problem, advice)

    if not is_safe:
        warn("the node reaches no peer and has no data file, so a crash now would lose the writes")


def wait_for_every_node(counters: BulkClient) -> None:
    """Wait until all nodes have the writes that any node has now, if the token may write.

    Raises:
        CounterError: A node is unreachable, or has not confirmed its copy in time.
    """
    name = counters.transport.written_name or find_writable_name(counters)
    if name is None:
        return

    # A fresh read gathers all writes at one node, and a barrier spreads what its node has. The
    # second round is for a client that fails over between the two.
    with show_progress("Waiting for every node"):
        for _round in range(2):
            request = Request("GET", "/counts", query={"name": name})
            node_count = counters.transport.read(request, fresh=True).fields["nodes"]
            if not repeat_barrier(counters, name, acks=node_count):
                raise NotSafeYet("not every node has confirmed a copy; see `counter status`")


def repeat_barrier(counters: BulkClient, name: str, **concern: Any) -> bool:
    """Wait for a barrier until the client's deadline, and return whether it was confirmed."""
    # A request waits only for about a second. With a key, each repeat waits for the same barrier.
    key = generate_key(KEY_TTL_S)
    ends_at = time.monotonic() + counters.deadline
    while not counters.write_rows([Row(name, None, 0)], key=key, **concern).confirmed:
        if time.monotonic() > ends_at:
            return False
    return True


def find_writable_name(counters: BulkClient) -> str | None:
    prefixes = counters.read_write_prefixes()
    return f"{prefixes[0]}barrier" if prefixes else None


def wait_for_all_writers(counters: BulkClient, name: str) -> None:
    """Wait until a node has all of the command's writes. `name` is any readable counter."""
    # count() would put the name in the path, which a proxy may refuse or rewrite.
    counters.count_many([name], after=",".join(counters.transport.last_ids.values()))


def wait_for_copy(counters: BulkClient, name: str) -> bool:
    """Wait until everything that a node has is on a second node, or else in its data file.

    Args:
        counters: The client, whose deadline limits each of the two waits.
        name: Any plain name that the token may write. No counter is created or changed.

    Returns:
        False if the node has peers, but reaches none of them and has no data file.

    Raises:
        NotSafeYet: A reachable peer or the data file has not confirmed its copy in time.
    """
    key = generate_key(KEY_TTL_S)  # Each repeat then waits for the same barrier.
    node = counters.read_node_status()
    ends_at = time.monotonic() + counters.deadline
    while node.has_peers and node.reaches_peer is not False:
        if counters.write_rows([Row(name, None, 0)], key=key, acks=2).confirmed:
            return True
        node = counters.read_node_status()  # The peer may have died meanwhile.
        # A caller who is not told of a dead peer turns to the data file at once.
        if time.monotonic() > ends_at or (node.reaches_peer is None and node.has_data_file):
            break

    if node.has_data_file:
        if not repeat_barrier(counters, name, durable=True):
            raise NotSafeYet("the node has not saved its data file; see `counter status`")
        return True
    if node.reaches_peer:
        raise NotSafeYet("no second node has confirmed a copy; see `counter status`")
    return not node.has_peers
