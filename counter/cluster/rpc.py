"""The one message that peers exchange, as both request and response, and how it is sent.

A message is one HTTP body of JSON Lines, each of which is signed; see signing.py.

    [[sender, receiver, time, has_joined, vector, members, [], ...], 450]        450 rows follow
    [row, row, ...]                                                             a page of 200
    [row, row, ...]                                                             a page of 200
    [row, row, ...]                                                             a page of 50

Pages are encoded as they are sent and decoded as they arrive, without any lock. So neither node
holds more than one page of JSON, and heartbeats go on between the pages. The receiver merges the
rows only when it has all of them, because a delta must be applied whole.
"""

import json
import re
import ssl
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import chain
from typing import Annotated, NamedTuple

import requests
import urllib3
from requests.adapters import HTTPAdapter

from counter.cluster.signing import PROTOCOL, REQUEST, RESPONSE, ExchangeKey, Signer
from counter.config import Config
from counter.crdt import decoding
from counter.crdt.table import Row, Vector, covers
from counter.errors import Invalid, PeerError, PeerRefused, Rejected
from counter.model.windows import MAX_KEEP_RULES, Rule
from counter.process.system import split_address

HEARTBEAT = "/internal/heartbeat"
SYNC = "/internal/sync"

MAX_PEERS = 250  # including those that are dead or have left; every heartbeat lists them all
MAX_TEXT = 300  # characters in an address or a version
ROWS_PER_PAGE = 200  # larger pages leave more memory behind in the threads that handle them
MAX_PROBLEM_BYTES = 1024
PROBLEM_DETAIL = re.compile(r'"detail": ?"([^"]*)"')
MIN_MERGED_ROWS_PER_S = 1000  # a peer is silent while it merges, and gets time at this rate

# decoding.parse() calls the second argument of each of these to validate a value.
Id = Annotated[str, decoding.ID.fullmatch]  # of a node or a replica
Text = Annotated[str, lambda text: len(text) <= MAX_TEXT]
Address = Annotated[str, lambda text: not text or (len(text) <= MAX_TEXT and split_address(text))]
Keep = Annotated[Sequence[Annotated[str, Rule.parse]], lambda rules: len(rules) <= MAX_KEEP_RULES]

to_json = json.JSONEncoder(separators=(",", ":"), check_circular=False, default=list).encode


class Member(NamedTuple):
    """An entry in a member list."""

    id: Id
    address: Address
    version: Text
    heartbeat: int = 0  # a counter, which only the member itself raises
    has_left: bool = False
    silent_s: float = 0.0  # the age of this entry when it was sent
    keep: Keep = ()
    missing_seeds: int = 0  # 0 once it has a full copy and outnumbers them; see Seeds

    def is_newer_than(self, other: "Member") -> bool:
        """Compare two entries of one member. At the same heartbeat, having left is newer."""
        return (self.heartbeat, self.has_left) > (other.heartbeat, other.has_left)


class Message(NamedTuple):
    """What one node tells another. decode() checks it against these types.

    Attributes:
        sender: Its own entry.
        receiver: The id of the node that `rows` are meant for. Empty in a heartbeat.
        time: The sender's Unix time.
        has_joined: Whether the sender has caught up since it started.
        vector: What the sender has.
        members: In a heartbeat, the sender's peers.
        rows: In a sync, all that the receiver lacks of `vector`. None if they were left out.
        purged: How far it has purged tombstones, if `rows` is its whole table; see Delta.
        is_stopping: Whether the sender has begun to shut down.
    """

    sender: Member
    receiver: str
    time: float
    has_joined: bool
    vector: dict[Id, int]
    members: Annotated[list[Member], lambda members: len(members) <= MAX_PEERS]
    rows: list[Row] | None
    purged: dict[Id, int]
    is_stopping: bool = False

    def encode(self) -> Iterator[bytes]:
        """Yield the lines of a request or a response."""
        rows = self.rows or []
        without_rows = self._replace(rows=[]) if rows else self
        yield to_json([without_rows, len(rows)]).encode()
        for start in range(0, len(rows), ROWS_PER_PAGE):
            yield to_json(rows[start : start + ROWS_PER_PAGE]).encode()

    @staticmethod
    def decode(lines: Iterable[bytes]) -> "Message":
        """Undo encode(). Raises Rejected unless the message is well formed and complete."""
        documents = map(json.loads, lines)
        try:
            fields, row_count = next(documents, [None, 0])
            message: Message = decoding.parse(Message, fields)
            rows = list(_parse_rows(chain.from_iterable(documents), message.vector))
            if len(rows) != row_count:
                raise ValueError(f"it has {len(rows)} of its {row_count!a:.20} rows")
            if not covers(message.vector, message.purged):
                raise ValueError("it has purged writes that are not in its vector")
        except (ValueError, TypeError, RecursionError) as error:
            raise Invalid(f"malformed message: {error}") from None
        return message if message.rows is None else message._replace(rows=rows)


def _parse_rows(encoded_rows: Iterable[object], vector: Vector) -> Iterator[Row]:
    """Yield the rows. Those of each replica must be in order, and within the sender's vector."""
    latest: Vector = {}
    for row in map(decoding.parse_row, encoded_rows):
        if row.is_in(latest) or not row.is_in(vector):
            raise ValueError(f"row {row.seq} of {row.replica!a} is out of place")
        latest[row.replica] = row.seq
        yield row


@dataclass(frozen=True)
class Body:
    """A signed message. It is encoded anew for each iteration, so that urllib3 can retry it."""

    key: ExchangeKey
    direction: bytes
    message: Message

    def __iter__(self) -> Iterator[bytes]:
        return self.key.sign(self.direction, self.message.encode())

    def content(self) -> bytes | Iterable[bytes]:
        """Return a small body in one piece, and a large one as a stream."""
        is_small = len(self.message.rows or []) <= ROWS_PER_PAGE
        return b"".join(self) if is_small else self


Handler = Callable[[Message], Message]  # of an internal endpoint
Transport = Callable[[requests.Session, str, str, Message, float], Message]  # PeerClient.post()


def new_adapter(config: Config, max_retries: urllib3.Retry | int) -> HTTPAdapter:
    """Return an adapter that keeps a connection to each peer.

    Nodes call each other by IP address, which certificates seldom name. So with --tls-ca, only the
    issuer is checked, which must be your own. Who is a peer is still up to the signatures.
    """
    adapter = HTTPAdapter(pool_connections=MAX_PEERS, max_retries=max_retries)
    if config.tls_ca:
        adapter.poolmanager.connection_pool_kw["assert_hostname"] = False
    return adapter


@dataclass(frozen=True)
class PeerClient:
    """Signs messages, posts them and checks the responses. Thread-safe."""

    config: Config
    signer: Signer

    def post(
        self, session: requests.Session, address: str, path: str, message: Message, timeout_s: float
    ) -> Message:
        """Post a message to HOST:PORT and return the response. The timeout is for each read.

        Raises:
            PeerRefused: A node is there, but it has another secret or other settings.
            PeerError: No valid response arrived, even after the session's retries.
        """
        key = self.signer.begin(path)
        # Session.post() would spend as long on cookies, settings and the URL as on sending.
        request = requests.PreparedRequest()
        request.method = "POST"
        request.url = f"{'https' if self.config.tls_cert else 'http'}://{address}{path}"
        request.prepare_headers({"Connection": session.headers["Connection"], **key.headers})
        request.prepare_body(Body(key, REQUEST, message).content(), files=None)
        request.prepare_hooks({"response": _require_success})
        try:
            with session.send(
                request,
                timeout=timeout_s + len(message.rows or []) / MIN_MERGED_ROWS_PER_S,
                verify=self.config.tls_ca or True,  # urllib3 reads it for each new connection
                proxies={},  # HTTP_PROXY is not meant for peers
                stream=True,
            ) as response:
                blocks = response.raw.stream(decode_content=False)  # no gzip bombs
                return Message.decode(key.verify(RESPONSE, blocks))
        except (OSError, ValueError, urllib3.exceptions.HTTPError, Rejected) as error:
            raise _explain(error) from None


def _require_success(response: requests.Response, **_options: object) -> None:
    """Raise PeerError for any other status, before requests can read or follow a redirect."""
    status = response.status_code
    if status == 200:
        return
    with response:
        if response.headers.get("Content-Type") != "application/problem+json":
            raise PeerError(f"status {status}")
        if status == 401:  # which is how a node of version 3 refuses us
            raise PeerRefused(f"it does not speak protocol {PROTOCOL}")
        body = response.raw.read(MAX_PROBLEM_BYTES).decode(errors="replace")
    detail = match[1] if (match := PROBLEM_DETAIL.search(body)) else f"status {status}"
    raise PeerRefused(detail) if status == 403 else PeerError(detail)


def _explain(error: BaseException) -> PeerError:
    """Return an error's root cause, such as "Connection refused", without the layers around it."""
    while not isinstance(error, Rejected) and (cause := error.__cause__ or error.__context__):
        error = cause
    is_tls_mismatch = isinstance(error, ssl.SSLError) and error.errno == ssl.SSL_ERROR_SSL
    return PeerRefused(f"TLS failed: {error}") if is_tls_mismatch else PeerError(str(error))
