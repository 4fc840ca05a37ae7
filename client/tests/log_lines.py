"""Builds the lines of access logs."""

import json
from datetime import datetime, timedelta, timezone

PERSON = "Mozilla/5.0 (Linux; Android 13; CUBOT P80) AppleWebKit/537.36 Chrome/140.0 Safari/537.36"


def log_line(path="/about", referrer="", agent=PERSON, *, days_ago=3, time="10:00:00 +0000"):
    stamp = f"{day(days_ago):%d/%b/%Y}:{time}"
    return f'::1 - - [{stamp}] "GET {path} HTTP/1.1" 200 5 "{referrer or "-"}" "{agent or "-"}"\n'


def caddy_line(path="/about", referrer="", agent=PERSON, *, host="blog.example"):
    headers = {"Referer": [referrer], "User-Agent": [agent]} if agent else {}
    uri, _, _fragment = path.partition("#")
    request = {"remote_ip": "::1", "method": "GET", "host": host, "uri": uri, "headers": headers}
    time = datetime.now(timezone.utc) - timedelta(days=3)
    return json.dumps({"ts": time.timestamp(), "request": request, "status": 200}) + "\n"


def day(days_ago):
    return datetime.now(timezone.utc).date() - timedelta(days=days_ago)
