#!/usr/bin/env python3
"""Regenerate dashboard.png from a three-node cluster with invented traffic.

Run it from the project's root as `python -m docs.screenshot`. It requires chromium and
chromedriver, and looks best with the Inter font.
"""

import contextlib
import random
import time
from datetime import datetime, timedelta
from pathlib import Path
from zoneinfo import ZoneInfo

from tests.dashboard.page import Page
from tests.helpers import Client, run_node, start_browser, wait_until

TIME_ZONE = "Europe/Berlin"
DAYS = 60
LAUNCH_DAYS_AGO = 11
DAILY_MEANS = {
    "visitors": 3900,
    "signups": 85,
    "views/home": 4200,
    **{f"views/docs/{number}": 2600 // number for number in range(1, 84)},
}
MONTHS = 12
CUSTOMERS = 40
LIVE_S = 120


def send_traffic(node: Client) -> None:
    """Count a site with quiet weekends and one launch, and its customers' usage."""
    noise = random.Random(1)
    now = datetime.now(ZoneInfo(TIME_ZONE))

    def count(at: datetime, means: dict[str, float]) -> None:
        batch = {name: round(mean * noise.gauss(1, 0.1)) for name, mean in means.items()}
        node.post(f"/increments?at={at.timestamp()}", json=batch).raise_for_status()

    for days_ago in range(DAYS):
        day = now - timedelta(days=days_ago)
        level = (0.6 if day.weekday() >= 5 else 1) * (1 - days_ago / 200)
        if days_ago <= LAUNCH_DAYS_AGO:
            level += 0.6 ** (LAUNCH_DAYS_AGO - days_ago)
        count(day, {f"{name}@1d": mean * level for name, mean in DAILY_MEANS.items()})

    month = now
    for months_ago in range(MONTHS):
        count(month, {f"tokens/{n}@1mo": 52_000 * 0.9**months_ago for n in range(CUSTOMERS)})
        month = month.replace(day=1) - timedelta(days=1)

    for hours_ago in range(48):
        means = {f"errors/{kind}@1h": noise.uniform(2, 20) for kind in ("timeout", "refused")}
        count(now - timedelta(hours=hours_ago), means)
    node.post("/increment/downloads?amount=48000").raise_for_status()


def main() -> None:
    with contextlib.ExitStack() as stack:
        options = {"cluster": "example.com", "time_zone": TIME_ZONE}
        node = stack.enter_context(run_node(**options))
        for _ in range(2):
            stack.enter_context(run_node(**options, peers=(node.address,)))
        wait_until(lambda: len(node.list_active_peers()) == 2)
        send_traffic(node)

        page = Page(stack.enter_context(start_browser()))
        page.set_layout(1120, "light", height=700, scale=2)
        page.open(node)
        page.wait_for("#health", "3 nodes up")
        ends_at = time.monotonic() + LIVE_S
        while time.monotonic() < ends_at:  # fills the live chart of the plain counter
            node.post("/increment/downloads")
            time.sleep(random.expovariate(8))
        page.browser.save_screenshot(Path(__file__).with_name("dashboard.png"))


if __name__ == "__main__":
    main()
