"""The kinds of values that options take, such as ports, durations and addresses."""

import argparse
import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from counter.model.retention import Rule
from counter.model.windows import Calendar
from counter.process.addresses import MAX_PORT, join_address, split_address

# A URL may have a client's access token, which a node neither needs nor may log.
CREDENTIALS = re.compile("(?<=://).*@")
SEED_URL = re.compile(r"(?P<scheme>https?)://(?:.*@)?(?P<host>[^/]+?)(?::(?P<port>[0-9]+))?/?")
DEFAULT_PORTS = {"http": 80, "https": 443}


@dataclass(frozen=True)
class Syntax:
    """One kind of value.

    Attributes:
        placeholder: The word that stands for a value in --help, such as FILE.
        parse: Converts text to a value, or raises ValueError with a message for the user.
    """

    placeholder: str
    parse: Callable[[str], Any]

    def parse_one(self, text: str) -> Any:
        """Parse one value. Raises ArgumentTypeError, whose message argparse shows to the user."""
        # An empty value usually comes from an unset shell variable. Such a mistake must not
        # silently switch off an option like --token-file.
        if not text:
            raise argparse.ArgumentTypeError("must not be empty")

        try:
            return self.parse(text)
        except ValueError as error:
            shown = CREDENTIALS.sub("", text)
            raise argparse.ArgumentTypeError(f"cannot use {shown!r}: {error}") from None

    def parse_list(self, text: str) -> list[Any]:
        """Parse a comma-separated list of values, ignoring empty items."""
        items = [item.strip() for item in text.split(",")]
        return [self.parse_one(item) for item in items if item]


def _integer(*, low: int, high: int) -> Syntax:
    """Return the syntax of an integer in an inclusive range."""

    def parse(text: str) -> int:
        if re.fullmatch("[0-9]+", text) and low <= int(text) <= high:
            return int(text)
        raise ValueError(f"expected an integer from {low} to {high}")

    return Syntax("N", parse)


def _seconds(*, low: float, high: float) -> Syntax:
    """Return the syntax of a duration in an inclusive range."""

    def parse(text: str) -> float:
        if re.fullmatch(r"[0-9]*\.?[0-9]+", text) and low <= float(text) <= high:
            return float(text)
        raise ValueError(f"expected seconds from {low} to {high}")

    return Syntax("S", parse)


def _matching(placeholder: str, *, pattern: str, expected: str) -> Syntax:
    """Return the syntax of text that is converted to lower case and must match a pattern."""

    def parse(text: str) -> str:
        lower_case = text.lower()
        if re.fullmatch(pattern, lower_case):
            return lower_case
        raise ValueError(f"expected {expected}")

    return Syntax(placeholder, parse)


def _parse_switch(text: str) -> bool:
    if text.lower() in ("1", "true", "yes", "on"):
        return True
    if text.lower() in ("0", "false", "no", "off"):
        return False
    raise ValueError("expected true or false")


def _normalize_address(text: str) -> str:
    host, port = split_address(text.lower())
    return join_address(host, port)


def _normalize_seed(text: str) -> str:
    """Return HOST:PORT, or SCHEME://HOST:PORT for a URL such as those in COUNTER_SERVERS."""
    if "://" not in text:
        return _normalize_address(text)

    url = SEED_URL.fullmatch(text.lower())
    if url is None:
        raise ValueError("expected HOST:PORT, or a URL with http or https and without a path")
    port = url["port"] or DEFAULT_PORTS[url["scheme"]]
    address = _normalize_address(f"{url['host']}:{port}")
    return f"{url['scheme']}://{address}"


def _validate_keep_rule(text: str) -> str:
    """Return a --keep rule unchanged if it is valid. Nodes exchange their rules as text."""
    Rule.parse(text)
    return text


def _validate_time_zone(text: str) -> str:
    calendar = Calendar(text)
    return str(calendar.zone)


PORT = _integer(low=0, high=MAX_PORT)
COUNT = _integer(low=1, high=1_000_000_000)
INTERVAL = _seconds(low=0.001, high=10_000_000)
WAIT = _seconds(low=0, high=1_000_000)

SWITCH = Syntax("BOOLEAN", _parse_switch)
NAME = Syntax("NAME", str)
FILE = Syntax("FILE", str)
ADDRESS = Syntax("HOST:PORT", _normalize_address)
SEED = Syntax("HOST:PORT", _normalize_seed)
RULE = Syntax("[PREFIX]@WIDTH=N", _validate_keep_rule)
ZONE = Syntax("ZONE", _validate_time_zone)

HOST = _matching("HOST", pattern=r"\*|[\w.:%-]+", expected="a host, such as counter.example.org")
ORIGIN = _matching(
    "ORIGIN", pattern=r"\*|null|[\w+.-]+://[^/ ]+/?", expected="https://HOST[:PORT] or *"
)
LEVEL = _matching(
    "LEVEL", pattern="debug|info|warning|error", expected="debug, info, warning or error"
)
FORMAT = _matching("FORMAT", pattern="text|json", expected="text or json")
