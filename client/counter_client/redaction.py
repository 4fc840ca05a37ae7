"""Keeps the API token out of error reports.

An error tracker such as Sentry uploads the local variables of every frame in a traceback. The token
is in those of the constructors that take it, and of urllib3 and http.client, which hold the raw
bytes of a request. So these frames are cleared before an exception reaches the application. The
traceback keeps its files and lines.
"""

import functools
import sys
import traceback
from collections.abc import Callable


def hides_token[**P, T](function: Callable[P, T]) -> Callable[P, T]:
    """Make any exception from `function` lose the variables of that call and of those below it."""

    @functools.wraps(function)
    def call(*args: P.args, **kwargs: P.kwargs) -> T:
        callers_error = sys.exc_info()[1]
        try:
            return function(*args, **kwargs)
        except BaseException as error:  # A signal handler can raise anything, such as SystemExit.
            del args, kwargs  # This frame is still running, so it cannot be cleared.
            _clear_chain(error, callers_error)
            raise

    return call


def _clear_chain(error: BaseException, callers_error: BaseException | None) -> None:
    """Clear the frames of `error` and of the exceptions that led to it, up to `callers_error`.

    If the application has called the client from an `except` block, the chain ends with the
    application's own exception, whose report needs its variables.
    """
    visited = {id(callers_error)}
    pending: list[BaseException | None] = [error]
    while pending:
        current = pending.pop()
        if current is not None and id(current) not in visited:
            visited.add(id(current))
            traceback.clear_frames(current.__traceback__)
            pending += [current.__cause__, current.__context__]
