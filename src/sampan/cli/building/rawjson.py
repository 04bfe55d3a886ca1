"""`--progress rawjson`: one JSON object for each update, with BuildKit's field names."""

import base64
import json
import time

from sampan.cli.building.trace import TracedLine
from sampan.cli.type_hints import Any, TextIO
from sampan.wire.buildkit.common import Position, Timestamp
from sampan.wire.buildkit.control import StatusResponse, VertexWarning


class RawJsonDisplay:
    """The `run.Display` for `--progress rawjson`."""

    def __init__(self, out: TextIO) -> None:
        self._out = out

    def update(self, update: StatusResponse, lines: list[tuple[str, TracedLine]]) -> None:
        """Print a build's status update as one line of JSON.

        Empty sections and fields are omitted, and log data is base64.
        """
        sections = {
            "vertexes": [
                {
                    "digest": vertex.digest,
                    "inputs": vertex.inputs,
                    "name": vertex.name,
                    "started": _format_time(vertex.started),
                    "completed": _format_time(vertex.completed),
                    "cached": vertex.cached,
                    "error": vertex.error,
                }
                for vertex in update.vertexes
            ],
            "statuses": [
                {
                    "id": status.ID,
                    "vertex": status.vertex,
                    "name": status.name,
                    "total": status.total,
                    "current": status.current,
                    "timestamp": _format_time(status.timestamp),
                    "started": _format_time(status.started),
                    "completed": _format_time(status.completed),
                }
                for status in update.statuses
            ],
            "logs": [
                {
                    "vertex": log.vertex,
                    "stream": log.stream,
                    "data": _encode_base64(log.msg),
                    "timestamp": _format_time(log.timestamp),
                }
                for log in update.logs
            ],
            "warnings": [_encode_warning(warning) for warning in update.warnings],
        }
        document = {
            key: [_drop_empty(entry) for entry in entries]
            for key, entries in sections.items()
            if entries
        }
        self._out.write(json.dumps(document, separators=(",", ":")) + "\n")
        self._out.flush()

    def tick(self) -> None:
        """Do nothing: JSON progress has no timers to redraw."""
        return

    def finish(self, _outcome: str = "") -> None:
        """Do nothing: every update was written when it arrived."""
        return


def _drop_empty(record: dict[str, Any]) -> dict[str, Any]:
    """Drop the empty fields of a record, except those where 0 has a meaning."""
    required_keys = {"current", "stream", "level"}
    return {key: value for key, value in record.items() if value or key in required_keys}


def _encode_warning(warning: VertexWarning) -> dict[str, Any]:
    """Return a warning with BuildKit's JSON keys; texts are base64, and positions only lines."""
    info = warning.info
    return {
        "vertex": warning.vertex,
        "level": warning.level,
        "short": _encode_base64(warning.short),
        "detail": [_encode_base64(line) for line in warning.detail],
        "url": warning.url,
        "sourceInfo": info and {"filename": info.filename, "data": _encode_base64(info.data)},
        "range": [
            {"start": _encode_position(span.start), "end": _encode_position(span.end)}
            for span in warning.ranges
        ],
    }


def _encode_position(position: Position | None) -> dict[str, int]:
    """Return `{"line": N}`, with 0 for None."""
    return {"line": position.line if position is not None else 0}


def _encode_base64(data: bytes) -> str:
    return base64.b64encode(data).decode()


def _format_time(timestamp: Timestamp | None) -> str:
    """Format a timestamp as RFC 3339 in UTC with nine decimals; None gives ""."""
    if timestamp is None:
        return ""
    date_time = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(timestamp.seconds))
    return f"{date_time}.{timestamp.nanos:09d}Z"
