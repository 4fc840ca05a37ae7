"""Tells the writes of a bulk command apart."""

import json


def changes_counts(request):
    """Return False for a dry run, and for the writes of 0 that bind a key or wait for a copy."""
    if request.query.get("mode") == "delete":
        return True
    is_write_of_zero = request.body and list(json.loads(request.body).values()) == [0]
    return not (request.query.get("dry_run") or is_write_of_zero)
