"""The one message that peers exchange, as both request and response, and how it is sent.

A message is one HTTP body of JSON Lines, each of which is signed; see signing.py.

    [[sender, receiver, time, has_joined, vector, members, [], purged], 2300]    2,300 rows follow
    [row, row, ...]                                                             a page of 1,000
    [row, row, ...]                                                             a page of 1,000
    [row, row, ...]                                                             a page of 300

Pages are encoded as they are sent and decoded as they arrive, without any lock. So neither node
holds more than one page of JSON, and heartbeats go on between the pages. The receiver merges the
rows only when it has all of them, because a delta must be applied whole.
"""

import json
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Annotated, NamedTuple

import requests
import urllib3
from requests.adapters import HTTPAdapter

from counter.cluster import schema
from counter.cluster.signing import MAX_LINE_BYTES, REQUEST, RESPONSE, SIGNATURE, Exchange, Signer
from counter.config import Config, keep_rule
from counter.crdt import decoding
from counter.crdt.table import Row, Vector
from counter.errors import Invalid, PeerError, Rejected
from counter.process.addresses import ADDRESS

HEARTBEAT = "/internal/heartbeat"
SYNC = "/internal/sync"

MAX_PEERS = 250  # including those that are dead or have left; every heartbeat lists them all
ROWS_PER_PAGE = 1000
MAX_PAGE_BYTES = MAX_LINE_BYTES // 2
BLOCK_BYTES = 64 * 1024
MIN_MERGED_ROWS_PER_S = 1000  # a peer is silent while it merges, and gets time at this rate

NodeId = Annotated[str, decoding.ID.fullmatch]
Address = Annotated[str, re.compile(f"(?:{ADDRESS.pattern})?", re.ASCII).fullmatch]  # or ""
KeepRule = Annotated[str, keep_rule]


class Member(NamedTuple):
    """An entry in a member list. Only the member itself raises its beat."""

    id: NodeId
    address: Address
    version: str
    beat: int = 0
    has_left: bool = False
    silent_s: float = 0.0  # the age of this entry when it was sent
    keep: Sequence[KeepRule] = ()

    def is_newer_than(self, other: "Member") -> bool:
        """Compare two entries of one member. At the same beat, having left is the newer fact."""
        return (self.beat, self.has_left) > (other.beat, other.has_left)


class Message(NamedTuple):
    """What one node tells another. decode() checks it against these types.

    Attributes:
        sender: Its own entry.
        receiver: The id of the node that `rows` are meant for. No other may merge them.
        time: The sender's Unix time, read before `vector`.
        has_joined: Whether the sender has caught up since it started.
        vector: What the sender has.
        members: In a heartbeat, the sender's peers.
        rows: In a sync, all that the receiver lacks of `vector`. None if they were left out.
        purged: Empty unless `rows` is the sender's whole table; see Delta.
    """

    sender: Member
    receiver: str
    time: float
    has_joined: bool
    vector: Vector
    members: list[Member]
    rows: list[Row] | None
    purged: Vector

    def encode(self) -> Iterator[bytes]:
        """Yield the lines of a request or a response."""
        rows = self.rows or []
        without_rows = self._replace(rows=[]) if rows else self
        yield _to_json(FirstLine(message=without_rows, row_count=len(rows)))
        for start in range(0, len(rows), ROWS_PER_PAGE):
            yield from _encode_page(rows[start : start + ROWS_PER_PAGE])

    @staticmethod
    def decode(lines: Iterable[bytes]) -> "Message":
        """Undo encode(). Raises Rejected unless the message is well formed and complete."""
        documents = map(json.loads, lines)
        try:
            first: FirstLine = schema.parse(FirstLine, next(documents, None))
            pages = (map(decoding.parse_row, page) for page in documents)
            rows = list(_check_rows(pages, first.message.vector))
        except (ValueError, TypeError, RecursionError) as error:
            raise Invalid(f"malformed message: {error}") from None
        if len(rows) != first.row_count:
            raise Invalid(f"the message has {len(rows)} of its {first.row_count} rows")
        if first.message.rows is None:
            return first.message
        return first.message._replace(rows=rows)


class FirstLine(NamedTuple):
    """A message without its rows, and their number, which shows if the rest is cut short."""

    message: Message
    row_count: int


def _to_json(document: object) -> bytes:
    return json.dumps(document, separators=(",", ":")).encode()


def _encode_page(rows: list[Row]) -> Iterator[bytes]:
    line = _to_json(rows)
    if len(line) <= MAX_PAGE_BYTES or len(rows) == 1:
        yield line
    else:  # the idempotency records of batches are large
        half = len(rows) // 2
        yield from _encode_page(rows[:half])
        yield from _encode_page(rows[half:])


def _check_rows(pages: Iterable[Iterable[Row]], vector: Vector) -> Iterator[Row]:
    """Yield the rows. Those of each replica must be in order, and within the sender's vector."""
    latest: Vector = {}
    for page in pages:
        for row in page:
            is_in_order = row.seq > latest.get(row.replica, 0)
            if not (is_in_order and row.is_in(vector)):
                raise ValueError(f"row {row.seq} of {row.replica!a} is out of place")
            latest[row.replica] = row.seq
            yield row


@dataclass(frozen=True)
class Body:
    """A signed message. It is encoded anew for each iteration, so that urllib3 can retry it."""

    exchange: Exchange
    direction: bytes
    message: Message

    def __iter__(self) -> Iterator[bytes]:
        return self.exchange.sign(self.direction, self.message.encode())

    def content(self) -> bytes | Iterable[bytes]:
        """Return a small body in one piece, and a large one as a stream."""
        is_small = len(self.message.rows or []) <= ROWS_PER_PAGE
        return b"".join(self) if is_small else self


Handler = Callable[[Message], Message]  # of an internal endpoint
Call = Callable[[str, Message, float], Message]  # PeerClient.call(), or a simulation of it


class Transport(NamedTuple):
    """The ways in which a node calls its peers."""

    heartbeat: Call
    sync: Call  # with retries
    sync_once: Call


class PeerClient:
    """Calls one of the internal endpoints, through a session that it sets up. Thread-safe.

    Nodes call each other by IP address, which certificates seldom name. So a peer's certificate
    may have any name if --tls-ca has issued it, and that CA must be your own. TLS gives privacy;
    who is a peer is still up to the signatures.
    """

    def __init__(
        self, config: Config, signer: Signer, path: str, session: requests.Session
    ) -> None:
        self._signer = signer
        self._path = path
        self._scheme = "https" if config.tls_cert else "http"
        self._session = session
        session.trust_env = False  # HTTP_PROXY is not meant for peers
        if config.tls_ca:
            session.verify = config.tls_ca  # urllib3 reads it for each new connection
            adapter = session.get_adapter("https://")
            assert isinstance(adapter, HTTPAdapter)
            adapter.poolmanager.connection_pool_kw["assert_hostname"] = False

    def call(self, address: str, message: Message, timeout_s: float) -> Message:
        """Post a message and return the response. The timeout is for each silence.

        Raises:
            PeerError: The peer could not be reached, refused the message, or is no peer.
        """
        exchange = self._signer.begin(self._path)
        merge_time_s = len(message.rows or []) / MIN_MERGED_ROWS_PER_S
        try:
            with self._session.post(
                f"{self._scheme}://{address}{self._path}",
                data=Body(exchange, REQUEST, message).content(),
                headers={SIGNATURE: exchange.header},
                timeout=timeout_s + merge_time_s,
                hooks={"response": _require_success},
                stream=True,
            ) as response:
                blocks = response.raw.stream(BLOCK_BYTES, decode_content=False)  # no gzip bombs
                return Message.decode(exchange.verify(RESPONSE, blocks))
        except (OSError, ValueError, urllib3.exceptions.HTTPError, Rejected) as error:
            raise PeerError(str(error)) from error


def _require_success(response: requests.Response, **_options: object) -> None:
    """Raise PeerError for any other status, before requests can read or follow a redirect."""
    if response.status_code == 200:
        return
    response.close()
    if response.status_code == 403:
        raise PeerError("status 403; compare --secret-file, --cluster and --time-zone")
    raise PeerError(f"status {response.status_code}")
