"""Failures as gRPC statuses, with the details that BuildKit's clients show.

A status may carry details, each with a type URL. Of BuildKit's detail types, we send
`errdefs.Source`: the text of the Dockerfile and the lines that failed, which clients print with a
marker. Its value is JSON, in spite of the protobuf around it; that is BuildKit's own choice.
"""

import base64
from collections.abc import Sequence

import msgspec

from sampan.builder.ops.exec import RunFailed
from sampan.errors import Cancelled, SampanError
from sampan.rpc.calls import CallFailed, make_call_error
from sampan.wire.buildkit.common import AnyValue, Code, Definition, Position, Range, SourceInfo

_SOURCE_TYPE = "github.com/moby/buildkit/errdefs.Source+json"
_MAX_SOURCE_BYTES = 64 << 10  # details travel in a header: longer Dockerfiles aren't quoted


def make_failure(error: SampanError, details: Sequence[AnyValue] = ()) -> CallFailed:
    """Return the error as a gRPC failure; a CallFailed is returned unchanged, without `details`.

    The code is CANCELLED for a cancellation, and otherwise UNKNOWN, because clients would print any
    other code.
    """
    if isinstance(error, CallFailed):
        return error
    code = Code.CANCELLED if isinstance(error, Cancelled) else Code.UNKNOWN
    return make_call_error(code, format_failure(error), details)


def format_failure(error: SampanError) -> str:
    """Return the error's message with its hint, or BuildKit's wording for a failed process."""
    match error:
        case RunFailed():
            command = " ".join(error.argv)
            return f'process "{command}" did not complete successfully: exit code: {error.code}'
        case _:
            return f"{error.message} ({error.hint})" if error.hint else error.message


def make_source_detail(
    filename: str, text: str, first_line: int, last_line: int
) -> AnyValue | None:
    """Return a detail with the Dockerfile's failed lines; None if the file is too long to send."""
    body = text.encode("utf-8", "surrogateescape")
    source = SourceInfo(filename, body, "Dockerfile")
    return _make_detail(source, [Range(Position(first_line), Position(last_line))])


def list_source_details(definition: Definition, digest: str) -> list[AnyValue]:
    """Return details with the source lines of a definition's operation, the last one first.

    Omits sources that are too long to send; returns [] if the operation has no location.
    """
    sources = definition.Source
    if sources is None or digest not in sources.locations:
        return []
    details = [
        _make_detail(sources.infos[location.sourceIndex], location.ranges)
        for location in sources.locations[digest].locations
        if 0 <= location.sourceIndex < len(sources.infos)
    ]
    return [detail for detail in reversed(details) if detail is not None]


def _make_detail(source: SourceInfo, ranges: Sequence[Range]) -> AnyValue | None:
    """Build a gRPC error detail with a source file's failed lines; None if too large."""
    if len(source.data) > _MAX_SOURCE_BYTES:
        return None
    info = {
        "filename": source.filename,
        "data": base64.b64encode(source.data).decode(),
        "language": source.language,
    }
    spans = [
        {"start": _encode_position(span.start), "end": _encode_position(span.end)}
        for span in ranges
    ]
    return AnyValue(_SOURCE_TYPE, msgspec.json.encode({"info": info, "ranges": spans}))


def _encode_position(position: Position | None) -> dict[str, int]:
    """Return a position's `line` and `character`, omitting zeros as protobuf's JSON does."""
    values = (
        {"line": position.line, "character": position.character} if position is not None else {}
    )
    return {name: value for name, value in values.items() if value}
