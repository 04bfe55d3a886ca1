"""Read and search the logs of a subject's containers, and the saved lines of its earlier runs."""

import asyncio
import re
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain

from msgspec import Struct

from sampan.client.exchange import Response
from sampan.dashboard.engine import EngineReader, attempt
from sampan.errors import SampanError
from sampan.lib.go.gotime import parse_ns
from sampan.lib.units import NANOS
from sampan.wire.recorder.records import RecordedFact, RunLine
from sampan.wire.recorder.subjects import SubjectContainer
from sampan.wire.stdcopy import Demultiplexer

_SHOWN_LINES = 200  # of all replicas together
_MORE_LINES = 2000  # at the reader's request
_SEARCHED_LINES = 5000
_MOST_REPLICAS = 8
_STREAMS = {"stdout": 1, "stderr": 1, "timestamps": 1}
_SHOWN_SIGNS, _READ_BYTES = 2000, 1 << 16  # of a line
_STAMP = re.compile(r"\d{4}-\d\d-\d\dT[\d:.]+Z")
# Terminal escape sequences, control characters and bidi overrides.
_UNSEEN = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]|[\0-\b\n-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]")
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
    ends: Sequence[RecordedFact],
    words: str,
    *,
    is_long: bool = False,
) -> list[ShownLog]:
    """Return the last lines with `search_text`: the containers', then each earlier run's."""
    sought = re.compile(f"({re.escape(words)})", re.IGNORECASE) if words else None
    most = _MORE_LINES if is_long else _SHOWN_LINES
    logs = [await _read_present(engine, containers, sought, most)] if containers else []
    seen = {(line.time_s, line.parts) for log in logs for line in log.lines}
    for end in ends:  # sequentially: each additional SSH connection is a login
        path = "/sampan/history/log"
        kept = await attempt(engine.read(path, list[RunLine], name=end.Subject, number=end.Log))
        if isinstance(kept, SampanError):
            logs.append(ShownLog(end, [], [kept.message]))
            continue
        lines = _select((f"{run.Time} {run.Text}" for run in kept), "", sought, most)
        lines = [line for line in lines if (line.time_s, line.parts) not in seen]
        logs += [ShownLog(end, lines, [])] if lines or not logs else []
        if sum(len(log.lines) for log in logs) > 2 * most:
            logs[-1].notes.append("Earlier runs weren't searched: there are too many matches.")
            break
    return logs


async def _read_present(
    engine: EngineReader,
    containers: Sequence[SubjectContainer],
    sought: re.Pattern[str] | None,
    most: int,
) -> ShownLog:
    """Return the containers' last matching lines, merged by time; errors become notes."""
    shown_containers = containers[:_MOST_REPLICAS]
    tail = _SEARCHED_LINES // len(shown_containers) if sought else most
    notes = [
        f"The search covered the last {tail:,} lines and the saved logs of earlier runs."
    ] * bool(sought)
    if len(shown_containers) < len(containers):
        notes.append(
            f"These are the lines of {len(shown_containers)} of its {len(containers)} containers."
        )

    async def read(container: SubjectContainer) -> list[ShownLine]:
        def parse(response: Response) -> list[ShownLine]:
            return _select(
                _split(response), container.Name if shown_containers[1:] else "", sought, most
            )

        try:
            return await engine.fetch(
                f"/containers/{container.Id}/logs", parse, **_STREAMS, tail=tail
            )
        except SampanError as error:
            notes.append(f"{container.Name}: {error.message}")
            return []

    lines = sorted(
        chain(*await asyncio.gather(*map(read, shown_containers))), key=lambda line: line.time_s
    )
    is_cut = len(lines) >= most
    if is_cut:
        notes.append(f"Only the last {most:,} lines are shown.")
    return ShownLog(None, lines[-most:], notes, has_more=is_cut and most < _MORE_LINES)


def _split(response: Response) -> Iterator[str]:
    """Yield the lines, from frames or from a terminal's plain stream."""
    is_framed = "multiplexed" in response.headers.get("content-type", "")
    frames = Demultiplexer()
    rests = dict[int, bytes]()
    for chunk in response.iter_chunks():
        for stream, data in frames.feed(chunk) if is_framed else [(0, chunk)]:
            *lines, rest = (rests.get(stream, b"") + data).split(b"\n")
            rests[stream] = rest[:_READ_BYTES]
            yield from (line.decode(errors="replace") for line in lines)
    yield from (rest.decode(errors="replace") for rest in rests.values() if rest)


def _select(
    lines: Iterable[str], name: str, sought: re.Pattern[str] | None, most: int
) -> list[ShownLine]:
    """Return the last matching lines, which begin with their times, as plain text."""
    split = (_UNSEEN.sub("", line).partition(" ") for line in lines)
    shown = []
    for stamp, _, text in deque((x for x in split if not sought or sought.search(x[2])), most):
        match = sought.search(text) if sought else None
        first = max(0, match.end() - _SHOWN_SIGNS) if match else 0  # a long line keeps its match
        end = first + _SHOWN_SIGNS
        cut = "…" * (first > 0) + text[first:end] + "…" * (end < len(text))
        time_s = parse_ns(stamp) / NANOS if _STAMP.fullmatch(stamp) else 0
        parts = sought.split(cut, 20) if sought else [cut]
        shown.append(ShownLine(time_s, name, tuple(parts), bool(_ERROR.search(cut))))
    return shown
