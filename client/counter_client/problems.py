"""The kinds of error that the client tells apart in the nodes' responses."""

import enum


class Problem(enum.StrEnum):
    """An RFC 9457 problem type, to compare with `CounterError.type` or `Reason.type`.

    Those attributes hold the node's plain string, never a member of this enum. A node may send a
    type that is not listed here, and applications print and pickle the attributes.
    """

    # A node will not carry out this request.
    WINDOW_EXPIRED = "/problems/window-expired"
    TIME_IN_FUTURE = "/problems/time-in-future"
    MIXED_WIDTHS = "/problems/mixed-widths"
    OUT_OF_BOUNDS = "/problems/out-of-bounds"
    KEY_REUSED = "/problems/key-reused"
    KEY_TOO_OLD = "/problems/key-too-old"
    TOKEN_MISSING = "/problems/token-missing"
    NOT_ALLOWED = "/problems/not-allowed"

    # A node cannot serve the request at the moment.
    NOT_READY = "/problems/not-ready"
    STOPPING = "/problems/stopping"
    TIME_UNKNOWN = "/problems/time-unknown"
    COUNTERS_FULL = "/problems/counters-full"
    WINDOWS_FULL = "/problems/windows-full"
    KEYS_FULL = "/problems/keys-full"
    CONNECTIONS_FULL = "/problems/connections-full"

    # A node has more large writes than it can apply in time. It still serves all other requests.
    OVERLOADED = "/problems/overloaded"

    # A node has become unavailable after it had counted some of a request's events.
    INTERRUPTED = "/problems/interrupted"

    # The request depends on other nodes, which have not responded in time.
    NOT_ARRIVED = "/problems/not-arrived"
    PEERS_DEAD = "/problems/peers-dead"
    PEERS_LATE = "/problems/peers-late"
