"""Registers the counter:// URIs with the `limits` package, if that is installed.

    import counter_client.limits

    Limiter(get_remote_address, app=app, storage_uri="counter://box1:8080,box2:8080,box3:8080")

storage.py has the backend. `is_over_limit` works even without the `limits` package.
"""

from ..errors import is_over_limit as is_over_limit

try:
    import limits  # noqa: F401
except ModuleNotFoundError as error:
    if error.name != "limits":  # It is installed, but lacks a dependency.
        raise
else:
    from .storage import AsyncCounterStorage as AsyncCounterStorage
    from .storage import CounterStorage as CounterStorage
