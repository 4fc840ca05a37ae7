#!/usr/bin/env python3
"""Regenerate dashboard.png from a three-node cluster with invented traffic.

Run it from the project's root as `python -m docs.screenshot`. It requires chromium and
chromedriver, and looks best with the Inter font.
"""

import contextlib
import random
from datetime import datetime, timedelta, timezone
from pathlib import Path

from tests.dashboard.page import Page
from tests.helpers import Client, run_node, start_browser, wait_until

DAYS = 60
LAUNCH_DAYS_AGO = 11
LAUNCH_POST = "views/blog/announcing-offline-mode"
DAILY_VIEWS = {
    "views/home": 4200,
    "views/docs/getting-started": 2600,
    "views/pricing": 1700,
    "views/docs/api/authentication": 1150,
    "views/blog/how-we-cut-our-build-times": 760,
    **{f"views/docs/guides/{number}": 600 // number for number in range(2, 80)},
}


def send_traffic(node: Client) -> None:
    """Count page views with quiet weekends and one popular post, and a few other things."""
    noise = random.Random(1)
    for days_ago in range(DAYS):
        day = datetime.now(timezone.utc).date() - timedelta(days=days_ago)
        level = (0.6 if day.weekday() >= 5 else 1) * (1 - days_ago / 200)
        views = {name: mean * level * noise.gauss(1, 0.1) for name, mean in DAILY_VIEWS.items()}
        if days_ago <= LAUNCH_DAYS_AGO:
            views[LAUNCH_POST] = 300 + 12_000 * 0.6 ** (LAUNCH_DAYS_AGO - days_ago)
        batch = {f"{name}@1d:400": round(count) for name, count in views.items()}
        node.post(f"/increments?at={day}", json=batch).raise_for_status()
    others = ["views/total", *(f"views/{section}@1h" for section in ("home", "docs", "blog"))]
    node.post("/increments", json=dict.fromkeys(others, 1)).raise_for_status()


def main() -> None:
    with contextlib.ExitStack() as stack:
        node = stack.enter_context(run_node(cluster="example.com"))
        for _ in range(2):
            stack.enter_context(run_node(cluster="example.com", peers=(node.address,)))
        wait_until(lambda: len(node.list_active_peers()) == 2)
        send_traffic(node)

        page = Page(stack.enter_context(start_browser()))
        page.set_layout(1120, "light", height=864, scale=2)
        page.open(node, "prefix=views/")
        page.wait_for("#health", "3 nodes up")
        page.browser.save_screenshot(Path(__file__).with_name("dashboard.png"))


if __name__ == "__main__":
    main()
