"""Logging, as text or as JSON lines. Messages have the form `event: key=value key=value`."""

import json
import logging
import math
import re
from datetime import UTC, datetime
from typing import override

from counter.process.clock import Clock

REPEAT_AFTER_S = 600.0
CONTROL_CHARACTER = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028\u2029]")


def configure(level: str, format: str) -> None:
    """Send the log to stderr, given the values of --log-level and --log-format."""
    formatter = JsonFormatter() if format == "json" else TextFormatter()
    handler = logging.StreamHandler()
    handler.setFormatter(formatter)
    logging.basicConfig(level=level.upper(), handlers=[handler])

    logging.getLogger("urllib3").setLevel(logging.ERROR)  # urllib3 warns about every retry.
    logging.raiseExceptions = False  # stderr may be closed, or redirected to a full disk.


class TextFormatter(logging.Formatter):
    """Formats a message as one line. Line breaks are escaped, so callers cannot forge a line."""

    @override
    def formatMessage(self, record: logging.LogRecord) -> str:
        message = CONTROL_CHARACTER.sub(_escape, record.message)
        return f"{_format_timestamp(record)} {record.levelname} {record.name}: {message}"


class JsonFormatter(logging.Formatter):
    """Formats a message, including any traceback, as one JSON object."""

    @override
    def format(self, record: logging.LogRecord) -> str:
        fields = {
            "time": _format_timestamp(record),
            "level": record.levelname.lower(),
            "logger": record.name,
            "message": record.getMessage(),
        }
        if record.exc_info:
            fields["exception"] = self.formatException(record.exc_info)
        return json.dumps(fields)


def _escape(character: re.Match[str]) -> str:
    """Return the Python escape sequence for a matched character."""
    return character.group().encode("unicode_escape").decode()


def _format_timestamp(record: logging.LogRecord) -> str:
    """Return the time of a record in UTC, such as 2026-11-14T22:13:20.250Z."""
    time = datetime.fromtimestamp(record.created, UTC)
    return time.isoformat(timespec="milliseconds").replace("+00:00", "Z")


class Throttle:
    """Keeps a persistent problem from flooding the log.

    Each topic is logged once per period of REPEAT_AFTER_S, up to `max_topics` topics per period.
    There is no lock, because a race between threads can only add a line.
    """

    def __init__(self, logger: logging.Logger, clock: Clock, max_topics: float = math.inf) -> None:
        self._logger = logger
        self._clock = clock
        self._max_topics = max_topics
        self._logged_topics: set[str] = set()
        self._period_ends_at = clock.monotonic()

    def warn(self, message: str, topic: str, *arguments: object) -> None:
        """Log a warning, unless its topic has already been logged in the current period.

        Args:
            message: A format string, as for Logger.warning().
            topic: The value for the first placeholder, such as a peer's address.
            arguments: The values for any further placeholders.
        """
        now = self._clock.monotonic()
        if now >= self._period_ends_at:
            self._logged_topics.clear()
            self._period_ends_at = now + REPEAT_AFTER_S

        if topic not in self._logged_topics and len(self._logged_topics) < self._max_topics:
            self._logged_topics.add(topic)
            self._logger.warning(message, topic, *arguments)
