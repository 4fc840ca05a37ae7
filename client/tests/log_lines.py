"""Builds the lines of access logs."""

import json
from datetime import UTC, datetime, timedelta

PERSON = "Mozilla/5.0 (Linux; Android 13; CUBOT P80) AppleWebKit/537.36 Chrome/140.0 Safari/537.36"
# The clock is read once, so that all lines agree on the date even if the tests run past midnight.
NOW = datetime.now(UTC)


def log_line(
    path="/about", referrer="", agent=PERSON, *, days_ago=3, time="10:00:00 +0000", extra=""
):
    stamp = f"{day(days_ago):%d/%b/%Y}:{time}"
    line = f'::1 - - [{stamp}] "GET {path} HTTP/1.1" 200 5 "{referrer or "-"}" "{agent or "-"}"'
    return f"{line} {extra}\n" if extra else f"{line}\n"


def caddy_line(
    path="/about", referrer="", agent=PERSON, *, host="blog.example", headers=(), content_type=None
):
    headers = {"Referer": [referrer], "User-Agent": [agent], **dict(headers)} if agent else {}
    uri, _, _fragment = path.partition("#")
    request = {"remote_ip": "::1", "method": "GET", "host": host, "uri": uri, "headers": headers}
    time = NOW - timedelta(days=3)
    entry = {"ts": time.timestamp(), "request": request, "status": 200}
    if content_type is not None:
        entry["resp_headers"] = {"Content-Type": content_type}
    return json.dumps(entry) + "\n"


def hourly_views(start, stop):
    """Return a view for each hour in a range, counted from the start of day(4)."""
    return [
        log_line(days_ago=4 - hour // 24, time=f"{hour % 24:02}:10:00 +0000")
        for hour in range(start, stop)
    ]


def day(days_ago):
    return NOW.date() - timedelta(days=days_ago)
