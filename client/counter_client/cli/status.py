"""`counter status` and `counter forget`: checking and repairing the cluster."""

import json
import math
import re
import sys
import time
from collections.abc import Iterator, Mapping
from typing import Any

import click

from ..client import Counters
from ..results import Unreachable
from .options import ExitStatus, Invocation

POLL_INTERVAL_S = 0.5
CAPACITY_WARNING_FRACTION = 0.8  # using more of a limit than this is reported as a problem


@click.command()
@click.option("--wait", default=0.0, metavar="SECONDS", help="Wait for problems to clear.")
@click.pass_obj
def status(invocation: Invocation, wait: float) -> int:
    """Show the state of every node and any problems."""
    show_progress = sys.stderr.isatty() and not invocation.quiet
    invocation.quiet = True  # warnings about failed nodes would repeat the report, or be outdated
    lines, problems = wait_until_healthy(invocation.connect(), wait, show_progress)
    if invocation.json:
        click.echo(json.dumps({"nodes": lines, "problems": problems}))
    else:
        click.echo("\n".join([*lines, *(f"! {problem}" for problem in problems)]))
    return ExitStatus.UNHEALTHY if problems else ExitStatus.OK


@click.command()
@click.argument("address")
@click.pass_obj
def forget(invocation: Invocation, address: str) -> None:
    """Remove a dead peer that will not come back.

    ADDRESS is its HOST:PORT or URL, as `counter status` shows it.
    """
    invocation.connect().forget(address.rpartition("://")[2].rstrip("/"))


def wait_until_healthy(
    counters: Counters, timeout: float, show_progress: bool
) -> tuple[list[str], list[str]]:
    """Repeat `inspect_cluster` until it finds no problems or `timeout` seconds have passed."""
    ends_at = time.monotonic() + timeout
    shown = None
    while time.monotonic() < ends_at:
        try:
            lines, problems = inspect_cluster(counters)
        except Unreachable as error:
            lines, problems = [], [str(error)]
        if not problems:
            return lines, problems
        if show_progress and problems[0] != shown:
            shown = problems[0]
            click.echo(f"waiting: {shown}", err=True)
        time.sleep(POLL_INTERVAL_S)
    return inspect_cluster(counters)


def inspect_cluster(counters: Counters) -> tuple[list[str], list[str]]:
    """Return a summary line for each node and a message for each problem."""
    views, problems = counters.peers()
    lines = []
    for url, view in sorted(views.items()):
        readiness = counters.inspect(url, "/readyz")
        metrics = counters.inspect(url, "/metrics")
        if metrics.status == 403:  # a node never denies its metrics
            problems.append(f"{url} is a proxy; give --servers the nodes' own URLs")
            continue
        lines.append(summarize(url, view, is_ready=readiness.status == 200))
        if readiness.status != 200:
            problems.append(f"{url}: {readiness.detail}")
        elif not view["peers"] and not readiness.json.get("alone", True):
            # /readyz waits for a starting node, which has found peers that `view` still lacks.
            problems.append(f"{url} is still joining the cluster")
        if (data := view["self"]["data"]) and not data["ok"]:
            problems.append(f"{url} cannot write its data file: {data['error']}")
        for warning in view["self"].get("limit_warnings", []):  # a 3.0 node does not send them
            problems.append(f"{url} is rejecting writes: {warning['detail']}")
        if metrics.status == 200:
            usages = describe_high_usage(metrics.body.decode())
            problems += [f"{url} is using {usage}" for usage in usages]
        else:
            problems.append(f"cannot check the capacity of {url}: {metrics.detail}")
    versions = sorted({view["self"]["version"] for view in views.values()})
    if len(versions) > 1:
        problems.append(f"nodes are running different versions: {', '.join(versions)}")
    return lines, problems


def summarize(url: str, view: Mapping[str, Any], is_ready: bool) -> str:
    """Format a node's `GET /peers` response as one tab-separated line."""
    data = view["self"]["data"]
    peers = view["peers"]
    # A dead peer has no known lag.
    lags = [peer["unconfirmed"] for peer in peers if peer["unconfirmed"] is not None]
    replication = f"{lags.count(0)} of {len(peers)} peers in sync"
    if any(lags):
        replication += f", up to {max(lags)} increments behind"
    storage = f"file {data['lag_s']:.0f} s behind" if data else "no data file"
    state = "ready" if is_ready else "not ready"
    return "\t".join([url, state, view["self"]["version"], replication, storage])


def describe_high_usage(metrics: str) -> Iterator[str]:
    """Describe each gauge in a node's Prometheus metrics that is close to its limit."""
    samples = re.findall(r"^counter_(\w+) (\d+)$", metrics, re.MULTILINE)
    gauges = {name: int(value) for name, value in samples}
    for name, value in gauges.items():
        limit = gauges.get(f"{name}_limit", math.inf)
        if value > CAPACITY_WARNING_FRACTION * limit:
            yield f"{value:,} of {limit:,} {name.replace('_', ' ')}"
