"""Months as text, such as "2026-11", which the nodes interpret in the cluster's time zone."""

import re
from datetime import date, timedelta

MONTH = re.compile("[0-9]{4}-[0-9]{2}")


def next_month(month: str) -> str:
    """Return "2027-01" for "2026-12".

    Raises:
        ValueError: The month does not exist.
        OverflowError: The month is the last one of the year 9999.
    """
    in_next_month = date.fromisoformat(f"{month}-01") + timedelta(days=31)
    return f"{in_next_month:%Y-%m}"
