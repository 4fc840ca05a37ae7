"""A running total for each key, as the indexes of the table keep them."""

from collections import Counter
from typing import TypeVar

Key = TypeVar("Key")


def adjust_tally(tally: Counter[Key], key: Key, change: int) -> None:
    """Add `change` to a key's total. Delete the key at 0, so that unused keys do not pile up."""
    tally[key] += change
    if tally[key] == 0:
        del tally[key]
