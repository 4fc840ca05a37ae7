"""Limit each visitor of a FastAPI application to five requests a minute, across all workers.

    pip install requests './client[limits]' fastapi uvicorn
    python counter_server.py &
    uvicorn --app-dir examples rate_limiting:app --workers 2 &
    curl -i 'localhost:8000/?request=[1-6]'

Set COUNTER_SERVERS to use nodes other than localhost:8080. Behind a proxy on another machine, give
uvicorn the proxy's address in --forwarded-allow-ips, or all visitors will share one limit.
"""

import ipaddress
import logging
import math
import time

from counter_client import CounterError
from counter_client.limits import AsyncCounterStorage
from fastapi import Depends, FastAPI, HTTPException, Request
from limits import parse
from limits.aio.strategies import FixedWindowRateLimiter

LIMIT = parse("5/minute")
limiter = FixedWindowRateLimiter(AsyncCounterStorage("async+counter://"))


def identify_visitor(host: str) -> str:
    """Return an IPv4 address, or the /64 network within which an IPv6 visitor can move freely."""
    try:
        address = ipaddress.IPv6Address(host)
    except ValueError:
        return host
    if address.ipv4_mapped:  # A dual-stack socket reports 192.0.2.7 as ::ffff:192.0.2.7.
        return str(address.ipv4_mapped)
    return str(ipaddress.IPv6Network((address, 64), strict=False))


async def enforce_limit(request: Request) -> None:
    """Respond with 429 if the visitor is over the limit. During an outage, admit everyone."""
    visitor = identify_visitor(request.client.host) if request.client else "unknown"
    try:
        is_admitted = await limiter.hit(LIMIT, visitor)
    except CounterError as error:
        logging.warning("rate limiter unavailable, admitting the request: %s", error)
        return

    if not is_admitted:
        headers = {"Retry-After": str(await seconds_until_reset(visitor))}
        raise HTTPException(status_code=429, detail=f"limited to {LIMIT}", headers=headers)


async def seconds_until_reset(visitor: str) -> int:
    """Return how long a visitor has to wait or, if no node responds, the limit's whole period."""
    try:
        window = await limiter.get_window_stats(LIMIT, visitor)
    except CounterError:
        return LIMIT.get_expiry()
    return max(math.ceil(window.reset_time - time.time()), 1)


app = FastAPI(dependencies=[Depends(enforce_limit)])


@app.get("/")
async def index() -> dict[str, str]:
    return {"message": "Hello!"}
