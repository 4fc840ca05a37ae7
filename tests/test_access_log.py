"""examples/access_log.py, and the days in which it counts views."""

import os
import sys
from datetime import datetime, timedelta, timezone

from tests.helpers import PROGRAM, run_program

ROOT = PROGRAM.parent


def load(node, *times):
    """Load a log with a view of /about at each time, and return what the program prints."""
    log = "".join(f'::1 - - [{time}] "GET /about HTTP/1.1" 200 512\n' for time in times)
    environment = os.environ | {"COUNTER_SERVERS": node.url, "PYTHONPATH": str(ROOT / "client")}
    return run_program(sys.executable, ROOT / "examples/access_log.py", input=log, env=environment)


def days_ago(days):
    return datetime.now(timezone.utc).date() - timedelta(days=days)


def test_views_count_in_the_days_of_the_cluster(start_node):
    node = start_node(time_zone="Asia/Kathmandu")  # its days start at 18:15 UTC
    day = f"{days_ago(3):%d/%b/%Y}"
    load(node, f"{day}:18:14:59 +0000", f"{day}:18:15:00 +0000", f"{day}:10:15:00 -0800")
    assert node.count(f"views/about@1d?at={days_ago(3)}") == 1
    assert node.count(f"views/about@1d?at={days_ago(2)}") == 2


def test_views_that_are_too_old_are_skipped_and_reported(start_node):
    node = start_node(keep=["@1d=30"])
    output = load(node, *(f"{days_ago(days):%d/%b/%Y}:10:00:00 +0000" for days in (50, 1, 40)))
    assert "skipped 2 views: windows of 1d are kept only since" in output
    assert node.get("/sum?last=all").json()["total"] == 1
