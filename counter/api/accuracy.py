"""The field `exact`, which a response has if one of its counts could be an estimate."""

from collections.abc import Mapping

from counter.model.names import suffix_of


def describe_accuracy(counts: Mapping[str, int]) -> dict[str, object]:
    """Return the field `exact` for some counts by name, or no field if none can be an estimate."""
    are_exact = []
    for name, count in counts.items():
        kind = suffix_of(name).kind
        if kind.has_estimates:
            are_exact.append(kind.is_exact(count))
    return {"exact": all(are_exact)} if are_exact else {}
