"""Read and search the logs of a subject's containers, and the kept lines of its earlier runs."""

import asyncio
import re
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime
from itertools import chain

from msgspec import Struct

from sampan.client.exchange import Response
from sampan.dashboard.engine import EngineReader, attempt
from sampan.errors import SampanError
from sampan.wire.recorder.records import RecordedFact, RunLine
from sampan.wire.recorder.subjects import SubjectContainer
from sampan.wire.stdcopy import Demultiplexer

_SHOWN_LINES, _SEARCHED_LINES = 200, 5000  # of all replicas together
_MOST_REPLICAS = 8
_SHOWN_SIGNS, _READ_BYTES = 2000, 1 << 16  # of a line
_STAMP = re.compile(r"(\d{4}-\d\d-\d\dT[\d:.]+Z) ")
# Colours and other commands to a terminal, and characters that turn the text around.
_UNSEEN = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]|[\0-\b\n-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]")
_ERROR = re.compile(r"\b(ERROR|FATAL|CRITICAL|panic|Traceback|\w+Error:|level=error)")


class ShownLine(Struct, frozen=True, order=True):
    """Every second of the `parts` matches the search. A line without parts is a run's start."""

    time_s: float
    container: str
    parts: tuple[str, ...] = ()
    is_error: bool = False


class ShownLog(Struct, frozen=True):
    """The lines of the run that `end` has ended, or with None those of the present containers."""

    end: RecordedFact | None
    lines: list[ShownLine]
    notes: list[str]


async def read_logs(
    engine: EngineReader,
    containers: Sequence[SubjectContainer],
    ends: Sequence[RecordedFact],
    words: str,
) -> list[ShownLog]:
    """Return the last lines that contain `words`: the containers', then each ended run's."""
    sought = re.compile(f"({re.escape(words)})", re.IGNORECASE) if words else None
    logs = [await _read_present(engine, containers, sought)] if containers else []
    seen = {(line.time_s, line.parts) for log in logs for line in log.lines}
    for end in ends:  # one by one: over ssh each connection more is a login
        path = "/sampan/history/log"
        kept = await attempt(engine.read(path, list[RunLine], name=end.Subject, number=end.Log))
        if isinstance(kept, SampanError):
            logs.append(ShownLog(end, [], [kept.message]))
            continue
        lines = _select(((one.Time, one.Text) for one in kept), "", sought)
        lines = [line for line in lines if (line.time_s, line.parts) not in seen]
        logs += [ShownLog(end, lines, [])] if lines or not logs else []
        if sum(len(log.lines) for log in logs) > 2 * _SHOWN_LINES:
            logs[-1].notes.append("Earlier runs weren't searched: there are too many matches.")
            break
    return logs


async def _read_present(
    engine: EngineReader, containers: Sequence[SubjectContainer], sought: re.Pattern[str] | None
) -> ShownLog:
    some = containers[:_MOST_REPLICAS]
    tail = _SEARCHED_LINES // len(some) if sought else _SHOWN_LINES
    notes = [f"The search read the last {tail:,} lines of each container."] if sought else []
    if len(some) < len(containers):
        notes.append(f"These are the lines of {len(some)} of its {len(containers)} containers.")

    async def read(one: SubjectContainer) -> list[ShownLine]:
        name = one.Name if some[1:] else ""
        query: dict[str, object] = {"stdout": 1, "stderr": 1, "timestamps": 1, "tail": tail}
        path = f"/containers/{one.Id}/logs"
        found = await attempt(engine.fetch(path, lambda x: _select(_split(x), name, sought), query))
        if isinstance(found, SampanError):
            notes.append(f"{one.Name}: {found.message}")
            return []
        is_restarted = found and found[0].time_s < one.Started - 1 and not sought
        return [*found, ShownLine(one.Started - 0.5, name)] if is_restarted else found

    lines = sorted(chain(*await asyncio.gather(*map(read, some))), key=lambda line: line.time_s)
    return ShownLog(None, lines[-_SHOWN_LINES:], notes)


def _split(response: Response) -> Iterator[tuple[str, str]]:
    """Yield the time and text of each line, from frames or from a terminal's plain stream."""
    is_framed = "multiplexed" in response.headers.get("content-type", "")
    frames, rests = Demultiplexer(), dict[int, bytes]()

    def read_lines() -> Iterator[bytes]:
        for chunk in response.chunks():
            for stream, data in frames.feed(chunk) if is_framed else [(0, chunk)]:
                *lines, rest = (rests.get(stream, b"") + data).split(b"\n")
                rests[stream] = rest[:_READ_BYTES]
                yield from lines
        yield from rests.values()

    stamp = ""
    for line in filter(None, read_lines()):
        text = line.decode(errors="replace")
        stamp, text = (
            (head[1], text[head.end() :]) if (head := _STAMP.match(text)) else (stamp, text)
        )
        yield stamp, text


def _select(
    lines: Iterable[tuple[str, str]], container: str, sought: re.Pattern[str] | None
) -> list[ShownLine]:
    """Return the last matching lines, as plain text; long ones are cut around the first match."""
    texts = ((stamp, _UNSEEN.sub("", text)) for stamp, text in lines)
    shown = []
    for stamp, text in deque((x for x in texts if not sought or sought.search(x[1])), _SHOWN_LINES):
        match = sought.search(text) if sought and text[_SHOWN_SIGNS:] else None
        first = max(0, match.start() - _SHOWN_SIGNS // 2) if match else 0
        cut = (
            "…" * bool(first)
            + text[first:][:_SHOWN_SIGNS]
            + "…" * bool(text[first:][_SHOWN_SIGNS:])
        )
        time_s = datetime.fromisoformat(stamp).timestamp() if stamp else 0
        parts = sought.split(cut, 20) if sought else [cut]
        shown.append(ShownLine(time_s, container, tuple(parts), bool(_ERROR.search(cut))))
    return shown
