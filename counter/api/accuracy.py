"""The response field `exact`, which tells a client whether it may have been given an estimate.

orders            {"count": 25000}                   Ordinary counts are always exact.
users@1d:unique   {"count": 42, "exact": true}       So are unique counts up to 10,000.
users@1d:unique   {"count": 25000, "exact": false}   Larger unique counts may be estimates.
"""

from collections.abc import Mapping

from counter.model.names import suffix_of


def describe_accuracy(counts: Mapping[str, int]) -> dict[str, object]:
    """Return the fields to add to a response that has these counts, given by counter name.

    Returns:
        {} if none of the counters is of a kind that has estimates. Otherwise {"exact": True} if
        all the counts are exact, and {"exact": False} if at least one may be an estimate.
    """
    are_exact = []
    for name, count in counts.items():
        kind = suffix_of(name).kind
        if kind.has_estimates:
            are_exact.append(kind.is_exact(count))
    return {"exact": all(are_exact)} if are_exact else {}
