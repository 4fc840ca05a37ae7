"""Parses the Idempotency-Key header, which lets a client retry a write without counting it twice.

A client whose request times out cannot know whether the write was applied. So it sends the same key
with every attempt, and nodes remember the key for a while. The last two headers are optional:

    Idempotency-Key: order-4711
    Idempotency-TTL: 120               A retry is recognized for this many seconds.
    Idempotency-Time: 1798761540.25    The Unix time of the first attempt.

Idempotency-Time protects against very late duplicates. Suppose that node A freezes with a request
unread in its socket, and the client retries at B. If A resumes after the key has expired, it would
apply the write again. The header lets A see that the request is older than the TTL, and reject it.

This module hashes the key and the request, so that a retry (same key, same request) can be told
from a reused key (same key, different request). crdt/retries/ stores and compares the hashes.
"""

import base64
import hashlib
import re
from dataclasses import replace

from counter.api.params import DECIMAL, parse_integer
from counter.api.router import Request
from counter.crdt.retries.records import NO_QUOTA, PUBLIC_QUOTA, IdempotencyKey
from counter.errors import Invalid, Reason, Rejected
from counter.model.names import DAY_S
from counter.model.windows import MAX_AHEAD_S, Calendar
from counter.node.access import UNRESTRICTED, Grant
from counter.node.node import Node
from counter.node.token_file import ALL_COUNTERS
from counter.store.operations import Entry, Write

KEY_HEADER = "idempotency-key"
KNOWN_HEADERS = (KEY_HEADER, "idempotency-ttl", "idempotency-time")
# Matches the start of x-idempotency-key and http_idempotency_key, but not x-convoy-idempotency-key.
MISSPELLING = re.compile("(http.)?(x.?)?idempoten")
VALID_KEY = re.compile("[!-~]{1,255}")
MIN_TTL_S = 60
MAX_TTL_S = 40 * DAY_S

# The keys that a caller sends if its variable has no value, such as "undefined" or "order-None".
# All of that caller's writes would have the same key, so only the first would count.
PLACEHOLDER = re.compile("([a-z]+[-_/:])?(undefined|null|None|NaN)")

HASH_BYTES = 12
TENANT_HASH_BYTES = 6
LONG_LIVED_QUOTA = "long"

# (counter, amount, member, window) of one entry of a write. Nodes compare hashes of these tuples,
# so changing their form would break the peer protocol.
Description = tuple[str, int, str, int]


def with_key(node: Node, request: Request, write: Write) -> Write:
    """Return `write` with the request's idempotency key attached, if it has one. Raises Invalid."""
    headers = request.http.headers
    _refuse_misspelled_headers(headers)
    if KEY_HEADER not in headers or not write.entries:
        return write
    return replace(write, idempotency_key=parse_key(node, request.grant, headers, write))


def parse_key(node: Node, grant: Grant, headers: dict[str, str], write: Write) -> IdempotencyKey:
    """Return the key for a write, given `headers` that include KEY_HEADER. Raises Invalid."""
    text = _parse_key_text(headers[KEY_HEADER])
    default_ttl_s = node.config.idempotency_window
    ttl_s = default_ttl_s
    if "idempotency-ttl" in headers:
        ttl_s = parse_integer("Idempotency-TTL", headers["idempotency-ttl"], MIN_TTL_S, MAX_TTL_S)

    # A retry may list a batch's entries in another order, so they are sorted before hashing.
    descriptions = [_describe(node.store.calendar, entry) for entry in write.entries]
    first_counter, *_ = min(descriptions)
    tenant = _find_tenant(grant, first_counter)
    namespace = _find_namespace(grant, tenant, first_counter)
    return IdempotencyKey(
        key_hash=_hash(namespace, text),
        bare_key_hash=_hash(ALL_COUNTERS, text) if namespace else "",
        request_hash=_hash((write.action.value, sorted(descriptions))),
        ttl_s=ttl_s,
        quota=_choose_quota(grant, is_long_lived=ttl_s > default_ttl_s),
        sent_at=_parse_sent_at(headers),
        ranks=_rank_entries(write.entries, descriptions),
    )


def parse_public_key(request: Request) -> IdempotencyKey | None:
    """Return the idempotency key of a public write, or None if it has none. Raises Invalid.

    The key lets a proxy safely retry a page view. But it comes from an untrusted caller, so it
    lasts only MIN_TTL_S, applies to a single counter, and never matches a trusted caller's key.
    """
    headers = request.http.headers
    _refuse_misspelled_headers(headers)
    if KEY_HEADER not in headers:
        return None

    text = _parse_key_text(headers[KEY_HEADER])
    counter = request.name.counter
    return IdempotencyKey(
        key_hash=_hash(PUBLIC_QUOTA, request.grant.is_anonymous, counter, text),
        request_hash=_hash(counter),
        ttl_s=MIN_TTL_S,
        quota=PUBLIC_QUOTA,
        sent_at=_parse_sent_at(headers),
    )


def check_sent_at(key: IdempotencyKey, now: float) -> None:
    """Raise Rejected if Idempotency-Time is more than MAX_AHEAD_S after the Unix time `now`."""
    if key.sent_at and key.sent_at > now + MAX_AHEAD_S:
        detail = (
            "Idempotency-Time is in the future; send Unix time in seconds, and check your clock"
        )
        raise Rejected(Reason.TIME_IN_FUTURE, detail, time=round(now, 3))


def _refuse_misspelled_headers(headers: dict[str, str]) -> None:
    """Raise Invalid for a header like X-Idempotency-Key. Ignoring it would count retries twice."""
    for name in headers:
        if "idempoten" not in name or name in KNOWN_HEADERS or not MISSPELLING.match(name):
            continue
        # Allow the header only if Idempotency-Key has the same value. If the values differ, a proxy
        # may have added Idempotency-Key, with a new value for each of the client's retries.
        if headers[name] != headers.get(KEY_HEADER):
            advice = "use Idempotency-Key, with Idempotency-TTL and Idempotency-Time if needed"
            raise Invalid(f"the header {name} would not make a retry safe; {advice}")


def _rank_entries(entries: list[Entry], descriptions: list[Description]) -> list[int]:
    """Return each entry's index in sorted order, which identifies it even in a reordered retry."""
    if len(entries) == 1:
        return [0]

    def sort_key(position: int) -> tuple[Description, tuple[float, ...]]:
        return descriptions[position], entries[position].at or ()

    ranks = [0] * len(entries)
    for rank, position in enumerate(sorted(range(len(entries)), key=sort_key)):
        ranks[position] = rank
    return ranks


def _parse_key_text(header: str) -> str:
    """Return the key in the header, which may be in quotes as the IETF's draft prescribes."""
    is_quoted = header.startswith('"') and header.endswith('"')
    text = header[1:-1] if is_quoted else header
    if not VALID_KEY.fullmatch(text):
        raise Invalid("an Idempotency-Key is 1 to 255 visible ASCII characters")
    if PLACEHOLDER.fullmatch(text):
        raise Invalid(
            f"the Idempotency-Key {text} looks like an unset variable,"
            " so later writes would be taken for retries; give each write its own key"
        )
    return text


def _parse_sent_at(headers: dict[str, str]) -> float | None:
    text = headers.get("idempotency-time")
    if text is None:
        return None
    if not DECIMAL.fullmatch(text):
        raise Invalid("Idempotency-Time must be Unix time in seconds")
    return round(float(text), 3)  # An idempotency record stores milliseconds.


def _describe(calendar: Calendar, entry: Entry) -> Description:
    """Return the parts of an entry that must be equal for a request to count as a retry."""
    # Without ?at, leave the window out, so that a retry still matches after a new window begins.
    window = calendar.window_at(entry.name.width, entry.at.first) if entry.at else 0
    return entry.name.counter, entry.amount, entry.member or "", window


def _hash(*values: object, size: int = HASH_BYTES) -> str:
    """Hash some values to `size` bytes, and return the hash in Base64."""
    hashed = hashlib.blake2b(ascii(values).encode(), digest_size=size)
    return base64.b64encode(hashed.digest()).decode()


# A *tenant* is a caller whose token may write only under a prefix, such as tokens/acme/.


def _find_tenant(grant: Grant, counter: str) -> str:
    """Return the shortest prefix in `grant.tenants` that `counter` starts with. There must be one.

    The prefixes in `grant.write` would not do. There, a token for `shop` has shop: and shop@, which
    would give shop:a and shop@1d separate namespaces.
    """
    return min([prefix for prefix in grant.tenants if counter.startswith(prefix)], key=len)


def _find_namespace(grant: Grant, tenant: str, counter: str) -> str:
    """Return the prefix within which an idempotency key is unique, such as tokens/acme/.

    Two tenants may both choose the key "order-1", and must not collide. So keys are scoped to the
    counter's name up to its last slash, or to the tenant's prefix if that is longer. A node without
    --token-file has no tenants, and uses one global namespace.
    """
    if grant is UNRESTRICTED:
        return ALL_COUNTERS
    parent, slash, _ = counter.rpartition("/")
    return tenant if len(tenant) > len(parent) else parent + slash


def _choose_quota(grant: Grant, *, is_long_lived: bool) -> str:
    """Return the quota that a key counts toward; see crdt/retries/quotas.py.

    Quotas keep a single tenant, or keys with a long TTL, from using up --max-idempotency-keys.
    """
    if not grant.may_write_everything():
        return _hash(*grant.tenants, size=TENANT_HASH_BYTES)  # One quota for all of its prefixes.
    if is_long_lived:
        return LONG_LIVED_QUOTA
    return NO_QUOTA
