"""From builder events to what BuildKit's clients show."""

import asyncio

from sampan.builder import progress
from sampan.builder.dockerfile.source import SourceRange
from sampan.engine.builds import backpressure
from sampan.engine.builds.buildkit.status_log import StatusLog
from sampan.engine.builds.buildkit.vertices import Vertices


def told(*events):
    """(name, cached, ended, error) of vertices; bytes of logs; (label, current, done) of lines."""

    log = StatusLog()
    updates = []
    vertices = Vertices(log, "ref")
    for event in events:
        (vertices.fail if isinstance(event, str) else vertices)(event)
    for update in log.updates:
        updates += [
            (vertex.name, vertex.cached, vertex.completed is not None, vertex.error)
            for vertex in update.vertexes
        ]
        updates += [log.msg for log in update.logs]
        updates += [
            (status.ID, status.current, status.completed is not None) for status in update.statuses
        ]
        updates += [warning.short for warning in update.warnings]
    return updates


def test_steps_begin_log_and_end():
    assert told(
        progress.StepStarted(1, 3, "FROM x", "[1/2]"),
        progress.StepResult("sha256:1"),
        progress.StepStarted(2, 3, "ENV a=b"),
        progress.CacheUsed(),
        progress.StepResult("sha256:2"),
        progress.StepStarted(3, 3, "RUN y", "[2/2]"),
        progress.ProgramOutput(b"out\n"),
        progress.StepResult("sha256:3"),
    ) == [
        ("[1/2] FROM x", False, False, ""),
        ("[1/2] FROM x", False, True, ""),
        ("[2/2] RUN y", False, False, ""),
        b"out\n",
        ("[2/2] RUN y", False, True, ""),
    ]


def test_cached_and_failed_steps():
    assert told(
        progress.StepStarted(1, 2, "COPY a b", "[1/2]"),
        progress.CacheUsed(),
        progress.StepResult("sha256:1"),
        progress.StepStarted(2, 2, "RUN y", "[2/2]"),
        "it broke",
    ) == [
        ("[1/2] COPY a b", False, False, ""),
        ("[1/2] COPY a b", True, True, ""),
        ("[2/2] RUN y", False, False, ""),
        ("[2/2] RUN y", False, True, "it broke"),
    ]


def test_pulls_and_warnings():
    layer = {"id": "abc", "status": "Downloading", "progressDetail": {"current": 5, "total": 9}}
    assert told(
        progress.UserNotice("careful", is_warning=True),
        progress.StepStarted(1, 1, "FROM x", "[1/1]"),
        progress.PullProgress(layer),
        progress.PullProgress({"id": "abc", "status": "Pull complete"}),
        progress.PullProgress({"status": "Digest: x"}),
    ) == [
        b"careful",
        ("[1/1] FROM x", False, False, ""),
        ("abc", 5, False),
        ("abc", 0, True),
    ]


async def test_every_watcher_reads_a_log_from_its_start():
    async def collect():
        return [update async for update in log.watch()]

    log = StatusLog()
    early = asyncio.ensure_future(collect())
    await asyncio.sleep(0)
    Vertices(log, "r").start_vertex("a").complete()
    log.close()
    assert len(await early) == len(await collect()) == 2


async def test_writers_wait_for_a_slow_watcher_and_nothing_of_it_is_lost():
    log = StatusLog()
    vertex = Vertices(log, "r").start_vertex("a")
    watching = log.watch()
    await anext(watching)
    for _ in range(20):
        vertex.output(b"x" * (64 << 10))
    waiting = asyncio.ensure_future(log.wait_for_readers())
    await asyncio.sleep(0)
    assert not waiting.done()
    seen = 0
    while not waiting.done():
        seen += len((await anext(watching)).logs[0].msg)
        await asyncio.sleep(0)
    await watching.aclose()
    assert seen >= 64 << 10


async def test_without_a_watcher_the_oldest_output_is_dropped():
    log = StatusLog()
    vertex = Vertices(log, "r").start_vertex("a")
    for number in range(200):
        vertex.output(bytes([number]) * (64 << 10))
    await log.wait_for_readers()
    log.close()
    kept = [update.logs[0].msg[0] async for update in log.watch()]
    assert kept == list(range(200 - len(kept), 200))
    assert 10 < len(kept) < 100


async def test_a_stalled_watcher_blocks_no_process(monkeypatch):
    monkeypatch.setattr(backpressure, "STALL_TIMEOUT_S", 0)
    log = StatusLog()
    vertex = Vertices(log, "r").start_vertex("a")
    watching = log.watch()
    await anext(watching)
    for number in range(200):
        vertex.output(bytes([number]) * (64 << 10))
        await log.wait_for_readers()
    log.close()
    assert [update.logs[0].msg[0] async for update in watching][-1] == 199


def test_a_warning_names_the_page_of_its_rule():
    log = StatusLog()
    Vertices(log, "r")(progress.LintReported("FromAsCasing", "text", "", SourceRange(2, 2)))
    assert log.updates[0].warnings[0].url.endswith("/from-as-casing/")


def test_a_vertex_that_has_ended_is_sent_again_after_its_warning():
    log = StatusLog()
    vertices = Vertices(log, "r")
    vertices.start_vertex("a").complete()
    vertices.warn("late")
    warned, again = log.updates[-2:]
    assert warned.warnings[0].vertex == again.vertexes[0].digest
    assert again.vertexes[0].completed
