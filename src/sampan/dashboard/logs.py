"""Read and search the logs of a subject's containers, and the saved lines of its earlier runs."""

import asyncio
import re
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain

import msgspec
from msgspec import Struct

from sampan.client.exchange import Response
from sampan.dashboard.engine import EngineReader, attempt
from sampan.errors import SampanError, Unsupported
from sampan.lib.go.gotime import parse_ns
from sampan.lib.units import NANOS
from sampan.wire.recorder.records import RecordedFact, RunLine, ServiceLogLine
from sampan.wire.recorder.subjects import SubjectContainer
from sampan.wire.stdcopy import Demultiplexer

_DEFAULT_LINES = 200  # of all replicas together
_MAX_LINES = 2000  # at the reader's request
_SEARCHED_LINES = 5000
_MAX_REPLICAS = 8
_STREAMS = {"stdout": 1, "stderr": 1, "timestamps": 1}
_MAX_LINE_CHARACTERS = 2000
_MAX_LINE_BYTES = 1 << 16
_TIMESTAMP = re.compile(r"\d{4}-\d\d-\d\dT[\d:.]+Z")
# Terminal escape sequences, control characters and bidi overrides.
_UNPRINTABLE = re.compile(
    r"\x1b\[[0-9;?]*[A-Za-z]|[\0-\b\n-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]"
)
_ERROR = re.compile(
    r'\b(ERROR|FATAL|CRITICAL|panic|Traceback|\w+Error:|level(=|": ?")(error|fatal))'
)


class ShownLine(Struct, frozen=True):
    """One log line. The `parts` at odd indexes match the search."""

    time_s: float
    container: str
    parts: tuple[str, ...]
    is_error: bool


class ShownLog(Struct, frozen=True):
    """The log of the run that `end` ended, or of the current containers if `end` is None."""

    end: RecordedFact | None
    lines: list[ShownLine]
    notes: list[str]
    has_more: bool = False  # the page can request more lines


async def read_logs(
    engine: EngineReader,
    containers: Sequence[SubjectContainer],
    exits: Sequence[RecordedFact],
    search_text: str,
    *,
    service: str = "",
    is_long: bool = False,
) -> list[ShownLog]:
    """Return the last lines with `search_text`: the containers', then each earlier run's.

    The search is literal and case-insensitive. Each log has up to 200 lines, or 2,000 with
    `is_long`. Errors become notes. An earlier run omits lines of the current log, and runs are
    skipped once twice the limit is exceeded. The current log includes the retained logs of
    `service`'s removed containers.
    """
    pattern = re.compile(f"({re.escape(search_text)})", re.IGNORECASE) if search_text else None
    limit = _MAX_LINES if is_long else _DEFAULT_LINES
    current = await _read_current(engine, containers, service, pattern, limit)
    logs = [current] if containers or current.lines else []
    seen = {(line.time_s, line.parts) for log in logs for line in log.lines}
    for exit_fact in exits:  # sequentially: each additional SSH connection is a login
        path = "/sampan/history/log"
        saved = await attempt(
            engine.read(path, list[RunLine], name=exit_fact.Subject, number=exit_fact.Log)
        )
        if isinstance(saved, SampanError):
            logs.append(ShownLog(exit_fact, [], [saved.message]))
            continue
        lines = _select_lines((f"{run.Time} {run.Text}" for run in saved), "", pattern, limit)
        lines = [line for line in lines if (line.time_s, line.parts) not in seen]
        logs += [ShownLog(exit_fact, lines, [])] if lines or not logs else []
        if sum(len(log.lines) for log in logs) > 2 * limit:
            logs[-1].notes.append("Earlier runs weren't searched: there are too many matches.")
            break
    return logs


async def _read_current(
    engine: EngineReader,
    containers: Sequence[SubjectContainer],
    service: str,
    pattern: re.Pattern[str] | None,
    limit: int,
) -> ShownLog:
    """Return the containers' last matching lines, merged by time; errors become notes.

    Reads at most eight containers, and searches 5,000 lines in total. Notes state these limits.
    """
    shown_containers = containers[:_MAX_REPLICAS]
    tail = _SEARCHED_LINES // max(1, len(shown_containers)) if pattern else limit
    notes = [
        f"The search covered the last {tail:,} lines and the saved logs of earlier runs."
    ] * bool(pattern)
    if len(shown_containers) < len(containers):
        notes.append(
            f"These are the lines of {len(shown_containers)} of its {len(containers)} containers."
        )

    async def read(container: SubjectContainer) -> list[ShownLine]:
        def parse(response: Response) -> list[ShownLine]:
            return _select_lines(
                _split_lines(response),
                container.Name if shown_containers[1:] else "",
                pattern,
                limit,
            )

        try:
            return await engine.fetch(
                f"/containers/{container.Id}/logs", parse, **_STREAMS, tail=tail
            )
        except SampanError as error:
            notes.append(f"{container.Name}: {error.message}")
            return []

    lines = list(chain(*await asyncio.gather(*map(read, shown_containers))))
    if service and len(lines) < limit:
        removed = await attempt(_read_removed(engine, service, tail, pattern, limit))
        if not isinstance(removed, SampanError):
            lines += removed
        elif not isinstance(removed, Unsupported):  # an older engine retains no logs
            notes.append(f"Removed containers: {removed.message}")
    lines.sort(key=lambda line: line.time_s)
    is_truncated = len(lines) >= limit
    if is_truncated:
        notes.append(f"Only the last {limit:,} lines are shown.")
    return ShownLog(None, lines[-limit:], notes, has_more=is_truncated and limit < _MAX_LINES)


async def _read_removed(
    engine: EngineReader, service: str, tail: int, pattern: re.Pattern[str] | None, limit: int
) -> list[ShownLine]:
    """Return the matching lines among the last `tail` of a service's removed containers."""

    def parse(response: Response) -> list[ShownLine]:
        lines = msgspec.json.Decoder(ServiceLogLine).decode_lines(response.read())
        texts = (f"{line.Time} {line.Text}" for line in lines)
        return _select_lines(texts, "(removed)", pattern, limit)

    return await engine.fetch("/sampan/logs", parse, name=service, tail=tail, removed=1)


def _split_lines(response: Response) -> Iterator[str]:
    """Yield the lines, from frames or from a terminal's plain stream."""
    is_framed = "multiplexed" in response.headers.get("content-type", "")
    frames = Demultiplexer()
    partial_lines = dict[int, bytes]()
    for chunk in response.iter_chunks():
        for stream, data in frames.feed(chunk) if is_framed else [(0, chunk)]:
            *lines, rest = (partial_lines.get(stream, b"") + data).split(b"\n")
            partial_lines[stream] = rest[:_MAX_LINE_BYTES]
            yield from (line.decode(errors="replace") for line in lines)
    yield from (rest.decode(errors="replace") for rest in partial_lines.values() if rest)


def _select_lines(
    lines: Iterable[str], name: str, pattern: re.Pattern[str] | None, limit: int
) -> list[ShownLine]:
    """Return the last `limit` matching lines, each of which begins with its timestamp.

    Removes unprintable characters, cuts the text to 2,000 characters that include the match, splits
    it at the matches, and flags lines that look like errors.
    """
    split = (_UNPRINTABLE.sub("", line).partition(" ") for line in lines)
    selected = []
    for timestamp, _, text in deque(
        (fields for fields in split if not pattern or pattern.search(fields[2])), limit
    ):
        match = pattern.search(text) if pattern else None
        # A long line keeps its match.
        first = max(0, match.end() - _MAX_LINE_CHARACTERS) if match else 0
        end = first + _MAX_LINE_CHARACTERS
        excerpt = "…" * (first > 0) + text[first:end] + "…" * (end < len(text))
        time_s = parse_ns(timestamp) / NANOS if _TIMESTAMP.fullmatch(timestamp) else 0
        parts = pattern.split(excerpt, 20) if pattern else [excerpt]
        selected.append(ShownLine(time_s, name, tuple(parts), bool(_ERROR.search(excerpt))))
    return selected
