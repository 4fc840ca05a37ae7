"""The command's client, which reports a response that lacks a field as an error of the request.

A node that is too old may leave out a field. The code that reads the field would raise KeyError,
and so would many bugs. This client tells the two apart, so that the first ends the command with a
message, and the second is not blamed on the node.
"""

from typing import Any, NoReturn, override

from ..client import Counters
from ..errors import CounterError, MayHaveCounted
from ..transport.messages import Request, Response
from ..transport.results import Fields
from ..transport.transport import Transport


class MissingField(MayHaveCounted):
    """A response lacks a field. If the request was a write, its outcome is unknown."""

    def __init__(self, name: str) -> None:
        super().__init__(
            f"a response lacks the field {name!r}; check that every node has version 6.2 or later"
        )


class CheckedObject(dict[str, Any]):
    """A JSON object from a response."""

    def __missing__(self, name: str) -> NoReturn:
        raise MissingField(name)


def with_checks(value: Any) -> Any:
    """Return a copy of a JSON value in which every object is a `CheckedObject`."""
    if isinstance(value, dict):
        return CheckedObject({name: with_checks(each) for name, each in value.items()})
    if isinstance(value, list):
        return [with_checks(each) for each in value]
    return value


class CheckedTransport(Transport):
    """A transport whose responses raise `MissingField` instead of KeyError."""

    @override
    def write(self, request: Request, **options: Any) -> Response:
        response = super().write(request, **options)
        response.fields = with_checks(response.fields)
        return response

    @override
    def read(self, request: Request, **options: Any) -> Response:
        response = super().read(request, **options)
        response.fields = with_checks(response.fields)
        return response

    @override
    def read_each_node(
        self, request: Request, deadline: float | None
    ) -> dict[str, Fields | CounterError]:
        outcomes = super().read_each_node(request, deadline)
        return {url: with_checks(outcome) for url, outcome in outcomes.items()}


class CommandClient(Counters):
    """The client that subcommands receive."""

    transport_class = CheckedTransport
