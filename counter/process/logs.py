"""The log, as text or as JSON lines. Messages have the form `event: key=value key=value`."""

import json
import logging
import re
from datetime import datetime, timezone

from counter.process.system import Clock

REPEAT_AFTER_S = 600.0
CONTROL_CHARACTER = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028\u2029]")


class TextFormatter(logging.Formatter):
    """Writes one line per message. It escapes line breaks, so that no peer can forge a line."""

    def formatMessage(self, record: logging.LogRecord) -> str:
        message = CONTROL_CHARACTER.sub(lambda match: ascii(match[0]).strip("'"), record.message)
        return f"{_timestamp(record)} {record.levelname} {record.name}: {message}"


class JsonFormatter(logging.Formatter):
    """Writes one object per message."""

    def format(self, record: logging.LogRecord) -> str:
        fields = {"time": _timestamp(record), "level": record.levelname.lower()}
        fields.update(logger=record.name, message=record.getMessage())
        if record.exc_info:
            fields["exception"] = self.formatException(record.exc_info)
        return json.dumps(fields)


def _timestamp(record: logging.LogRecord) -> str:
    time = datetime.fromtimestamp(record.created, timezone.utc)
    return time.isoformat(timespec="milliseconds").replace("+00:00", "Z")


def configure(level: str, format: str) -> None:
    """Log to stderr, as --log-level and --log-format say."""
    handler = logging.StreamHandler()
    handler.setFormatter(JsonFormatter() if format == "json" else TextFormatter())
    logging.basicConfig(level=level.upper(), handlers=[handler])
    logging.getLogger("urllib3").setLevel(logging.ERROR)  # it warns of every retry
    logging.raiseExceptions = False  # stderr may be closed, or on a full disk


class Throttle:
    """Keeps a problem that persists from flooding the log. A race only repeats a line."""

    def __init__(self, logger: logging.Logger, clock: Clock) -> None:
        self._logger = logger
        self._clock = clock
        self._logged: set[str] = set()
        self._forget_at = clock.monotonic()

    def warn(self, message: str, topic: str, *arguments: object) -> None:
        """Log a warning, unless there has been one with the same first argument lately."""
        if self._clock.monotonic() >= self._forget_at:
            self._logged, self._forget_at = set(), self._clock.monotonic() + REPEAT_AFTER_S
        if topic not in self._logged:
            self._logged.add(topic)
            self._logger.warning(message, topic, *arguments)
