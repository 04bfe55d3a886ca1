"""Structured log lines: `time level event key=value ...`, one line per state change.

Names and messages come from clients. To prevent log injection and terminal manipulation, control
characters are escaped and tracebacks are indented.
"""

import json
import logging
import sys
from datetime import UTC, datetime
from types import TracebackType

FORMATS = ("text", "json")
LEVELS = {
    "debug": logging.DEBUG,
    "info": logging.INFO,
    "warn": logging.WARNING,
    "warning": logging.WARNING,
    "error": logging.ERROR,
    "fatal": logging.CRITICAL,
}


class TextFormatter(logging.Formatter):
    """Formats a record as one line of text, with a traceback indented below it."""

    def __init__(self) -> None:
        super().__init__(
            "%(asctime)s.%(msecs)03d %(levelname)s %(name)s %(message)s", "%Y-%m-%dT%H:%M:%S"
        )

    def formatMessage(self, record: logging.LogRecord) -> str:  # noqa: N802 - logging's name
        return escape(super().formatMessage(record))

    def formatException(  # noqa: N802 - logging's name
        self,
        ei: tuple[type[BaseException], BaseException, TracebackType | None]
        | tuple[None, None, None],
    ) -> str:
        return "\n".join(f"  {escape(line)}" for line in super().formatException(ei).split("\n"))


class JsonFormatter(logging.Formatter):
    """Formats a record as one line of JSON, with dockerd's keys."""

    def format(self, record: logging.LogRecord) -> str:
        """Return JSON with `level`, `msg`, `time` (UTC), `logger`, and a traceback as `error`."""
        timestamp = datetime.fromtimestamp(record.created, UTC).isoformat().replace("+00:00", "Z")
        entry = {"level": record.levelname.lower(), "msg": record.getMessage(), "time": timestamp}
        if record.exc_info:
            entry["error"] = self.formatException(record.exc_info)
        return json.dumps(entry | {"logger": record.name})


def configure(level: str, log_format: str = "text") -> None:
    """Send all loggers to stderr at `level` (dockerd's names), in one of FORMATS.

    Replaces the root logger's existing handlers.
    """
    handler = logging.StreamHandler(sys.stderr)
    handler.setFormatter(JsonFormatter() if log_format == "json" else TextFormatter())
    root = logging.getLogger()
    root.handlers[:] = [handler]
    root.setLevel(LEVELS[level])


def escape(text: str) -> str:
    """Replace line breaks and other control characters by Python's escapes."""
    if text.isprintable():
        return text
    return "".join(
        character if character.isprintable() else repr(character)[1:-1] for character in text
    )


def fields(event: str, **values: object) -> str:
    """Format a log message as `event key=value ...`, quoting values that need it."""
    parts = [event]
    for key, value in values.items():
        text = str(value)
        is_plain = text.isprintable() and " " not in text
        parts.append(f"{key}={text}" if is_plain else f"{key}={text!r}")
    return " ".join(parts)
