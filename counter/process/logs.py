"""The log, as text or as JSON lines. Messages have the form `event: key=value key=value`."""

import json
import logging
import re
from datetime import datetime, timezone

CONTROL_CHARACTER = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028\u2029]")
PLACEHOLDER = re.compile(r"(?:(\w+)=)?%[-.0-9]*[a-z]")  # such as addr=%s


class TextFormatter(logging.Formatter):
    """Writes one line per message. It escapes line breaks, so that no peer can forge a line."""

    def formatMessage(self, record: logging.LogRecord) -> str:
        message = CONTROL_CHARACTER.sub(lambda match: ascii(match[0]).strip("'"), record.message)
        return f"{_timestamp(record)} {record.levelname} {record.name}: {message}"


class JsonFormatter(logging.Formatter):
    """Writes one object per message, in which each key of the message is also a field."""

    def format(self, record: logging.LogRecord) -> str:
        pairs = zip(PLACEHOLDER.findall(str(record.msg)), record.args or (), strict=False)
        fields = {key: value for key, value in pairs if key}
        fields.update(time=_timestamp(record), level=record.levelname.lower(), logger=record.name)
        fields["message"] = record.getMessage()
        if record.exc_info:
            fields["exception"] = self.formatException(record.exc_info)
        return json.dumps(fields, default=str)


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
