"""Parsing an increment of a unique counter, which takes a member in place of an amount.

    POST /increment/users@1d:unique?member=alice     {"count": 1, "exact": true, ...}

crdt/uniques.py does the counting.
"""

from counter.api.params import Query
from counter.errors import Invalid
from counter.model.names import Name
from counter.model.windows import Span
from counter.store.operations import Entry

MAX_MEMBER_LENGTH = 256  # in characters


def parse_entry(name: Name, options: Query, at: Span | None, body: bytes) -> Entry:
    """Return the entry that adds the member in the options or in the body. Raises Invalid."""
    if not name.kind.takes_members:
        raise Invalid(
            "the amount must be an integer, not a string or a member;"
            " to count distinct members, use a name like users@1d:unique"
        )

    member = options.with_body("member", body, str).get("member", "")
    if not 1 <= len(member) <= MAX_MEMBER_LENGTH or options.has_any(("amount", "min", "max")):
        raise Invalid(
            f"a unique counter needs a member of 1 to {MAX_MEMBER_LENGTH} characters,"
            " as in member=alice, and takes no amount, min or max"
        )
    return Entry(name, amount=0, at=at, member=member)
