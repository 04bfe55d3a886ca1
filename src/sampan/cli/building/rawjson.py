"""`--progress rawjson`: one JSON object for each update, with BuildKit's own member names."""

import base64
import json
import time

from sampan.cli.building.trace import TracedLine
from sampan.cli.hints import Any, TextIO
from sampan.wire.buildkit.common import Position, Timestamp
from sampan.wire.buildkit.control import StatusResponse, VertexWarning


class RawJson:
    """See run.Display."""

    def __init__(self, out: TextIO) -> None:
        self._out = out

    def update(self, update: StatusResponse, lines: list[tuple[str, TracedLine]]) -> None:
        """Print a build's status update as one line of JSON."""
        found = {
            "vertexes": [
                {
                    "digest": one.digest,
                    "inputs": one.inputs,
                    "name": one.name,
                    "started": _format_time(one.started),
                    "completed": _format_time(one.completed),
                    "cached": one.cached,
                    "error": one.error,
                }
                for one in update.vertexes
            ],
            "statuses": [
                {
                    "id": one.ID,
                    "vertex": one.vertex,
                    "name": one.name,
                    "total": one.total,
                    "current": one.current,
                    "timestamp": _format_time(one.timestamp),
                    "started": _format_time(one.started),
                    "completed": _format_time(one.completed),
                }
                for one in update.statuses
            ],
            "logs": [
                {
                    "vertex": one.vertex,
                    "stream": one.stream,
                    "data": _encode_base64(one.msg),
                    "timestamp": _format_time(one.timestamp),
                }
                for one in update.logs
            ],
            "warnings": [_encode_warning(one) for one in update.warnings],
        }
        told = {key: [_drop_empty(one) for one in ones] for key, ones in found.items() if ones}
        self._out.write(json.dumps(told, separators=(",", ":")) + "\n")
        self._out.flush()

    def tick(self) -> None:
        """Do nothing: JSON progress has no timers to redraw."""
        return

    def finish(self) -> None:
        """Do nothing: every update was written when it arrived."""
        return


def _drop_empty(record: dict[str, Any]) -> dict[str, Any]:
    """Drop the empty members of a record, except those where 0 has a meaning."""
    kept = {"current", "stream", "level"}
    return {key: value for key, value in record.items() if value or key in kept}


def _encode_warning(one: VertexWarning) -> dict[str, Any]:
    info = one.info
    return {
        "vertex": one.vertex,
        "level": one.level,
        "short": _encode_base64(one.short),
        "detail": [_encode_base64(line) for line in one.detail],
        "url": one.url,
        "sourceInfo": info and {"filename": info.filename, "data": _encode_base64(info.data)},
        "range": [
            {"start": _encode_position(span.start), "end": _encode_position(span.end)}
            for span in one.ranges
        ],
    }


def _encode_position(position: Position | None) -> dict[str, int]:
    return {"line": position.line if position is not None else 0}


def _encode_base64(data: bytes) -> str:
    return base64.b64encode(data).decode()


def _format_time(moment: Timestamp | None) -> str:
    if moment is None:
        return ""
    whole = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(moment.seconds))
    return f"{whole}.{moment.nanos:09d}Z"
