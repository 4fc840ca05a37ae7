"""The HTTP status for each reason to reject a request."""

import math

from counter.errors import Reason, Rejected
from counter.http.exchange import Problem

STATUS = {
    Reason.INVALID: 400,
    Reason.KEY_TOO_OLD: 400,
    Reason.TIME_IN_FUTURE: 400,
    Reason.WINDOW_EXPIRED: 400,
    Reason.TOKEN_MISSING: 401,
    Reason.FOREIGN_PAGE: 403,
    Reason.NOT_A_PEER: 403,
    Reason.NOT_ALLOWED: 403,
    Reason.OUT_OF_BOUNDS: 409,
    Reason.WRONG_NODE: 409,
    Reason.WRONG_HOST: 421,
    Reason.KEY_REUSED: 422,
    Reason.KEYS_FULL: 503,
    Reason.NOT_READY: 503,
    Reason.STOPPING: 503,
    Reason.TIME_UNKNOWN: 503,
    Reason.NOT_ARRIVED: 504,
    Reason.PEERS_DEAD: 504,
    Reason.PEERS_LATE: 504,
    Reason.COUNTERS_FULL: 507,
    Reason.WINDOWS_FULL: 507,
}


def to_problem(rejected: Rejected) -> Problem:
    """Return the error response for a rejected request."""
    reason, headers = rejected.reason, {}
    if rejected.retry_after_s is not None:
        headers["Retry-After"] = str(math.ceil(rejected.retry_after_s))
    if reason is Reason.TOKEN_MISSING:
        headers["WWW-Authenticate"] = "Bearer"
    return Problem(STATUS[reason], rejected.detail, reason.value, headers, rejected.fields)
