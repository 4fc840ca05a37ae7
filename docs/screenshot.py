#!/usr/bin/env python3
"""Regenerate dashboard.png from a three-node cluster after 15 minutes of traffic.

Requires chromium, chromedriver and ports 8080 to 8082.
"""

import math
import random
import shutil
import subprocess
import sys
import time
from pathlib import Path

import requests
from selenium import webdriver

DOCS = Path(__file__).parent
SERVER = DOCS.parent / "counter_server.py"
PORTS = [8080, 8081, 8082]
CHROMIUM_FLAGS = ["--headless=new", "--no-sandbox", "--hide-scrollbars"]
VIEWPORT = {"width": 1280, "height": 640, "deviceScaleFactor": 1, "mobile": False}
TRAFFIC_S = 15 * 60 + 10  # the chart's range plus one sampling interval

# Maps the counters that one request increments to that request's relative frequency.
BATCH_WEIGHTS = {
    ("orders", "orders@1d:400"): 9,
    ("views/home", "views/home@1h"): 30,
    ("views/checkout",): 12,
    ("sign-ups@1d",): 3,
}


def send_traffic():
    """Increment counters on random nodes at a varying rate."""
    started_at = time.monotonic()
    while time.monotonic() < started_at + TRAFFIC_S:
        (names,) = random.choices(list(BATCH_WEIGHTS), list(BATCH_WEIGHTS.values()))
        url = f"http://localhost:{random.choice(PORTS)}/increments"
        requests.post(url, json=dict.fromkeys(names, 1)).raise_for_status()
        per_second = 12 + 8 * math.sin((time.monotonic() - started_at) / 90)
        time.sleep(random.expovariate(per_second))


def take_screenshot():
    options = webdriver.ChromeOptions()
    for flag in CHROMIUM_FLAGS:
        options.add_argument(flag)
    service = webdriver.ChromeService(shutil.which("chromedriver"))
    with webdriver.Chrome(options, service) as browser:
        browser.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", VIEWPORT)
        browser.get("http://localhost:8080/#orders")
        time.sleep(5)
        browser.save_screenshot(str(DOCS / "dashboard.png"))


processes = []
try:
    for port in PORTS:
        options = ["--port", str(port), "--peers", "localhost:8080", "--cluster", "shop"]
        processes.append(subprocess.Popen([sys.executable, SERVER, *options]))
        time.sleep(5)
    send_traffic()
    take_screenshot()
finally:
    for process in processes:
        process.terminate()
