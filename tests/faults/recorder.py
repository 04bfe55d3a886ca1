"""What the recorder costs with 100 containers, and how fast it answers from a full file."""

import os
import random
import resource
import statistics
import time
from contextlib import closing
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from faults.outcome import Outcome, check_log, watch_engine
from sampan.engine.containers.record import RunState
from sampan.engine.events import ContainerRunExit, EventLog
from sampan.logs.jsonfile import JsonLogRecord
from sampan.recorder.journal import RecorderJournal
from sampan.recorder.settings import parse_recorder_settings
from sampan.recorder.store import RETENTION_BY_STEP_S, RecorderStore
from sampan.runtime.task_spec import ExitStatus
from unit.engine.containers.samples import container

CONTAINERS = 100
SERVICES = 500
IDLE_S = 180
SAMPLES = """INSERT INTO samples
    SELECT ?, ?, id, 4, 900, 400, 800000, 210000, 262144, 50000, 90000 FROM subjects"""
ASKED = {
    "`status`": ("status",),
    "`why`, of a crash loop": ("why", "shop/s0"),
    "`why`, of a removed container by its name": ("why", "shop-s7-1"),
    "`logs --previous`": ("logs", "--previous", "shop/s0"),
    "`stats --since 30d NAME`": ("stats", "--since", "30d", "shop/s7"),
}


def read_cpu_s(pid):
    tasks = Path(f"/proc/{pid}/task").glob("*/schedstat")
    return sum(int(task.read_text().split()[0]) for task in tasks) / 1e9


def fill(path):
    """Write a month of 500 services' load, and exits until old ones are pushed out."""
    chance = random.Random(1)
    now_s = time.time()
    events = EventLog()
    with closing(RecorderStore(path)) as store:
        journal = RecorderJournal(store, parse_recorder_settings({}))
        names = [f"shop/s{number}" for number in range(SERVICES)]
        store.add_samples(now_s - 30 * 86400, dict.fromkeys(names, (1,) * 8))
        for step, kept_s in RETENTION_BY_STEP_S.items():
            for age_s in range(min(kept_s, 29 * 86400), 0, -step):
                store.query(SAMPLES, step, int(now_s - age_s) // step)
        journal.expire([])
        for turn in range(6000):
            number = 0 if turn % 2 else turn // 2 % 20
            labels = {
                "com.docker.compose.project": "shop",
                "com.docker.compose.service": f"s{number}",
            }
            record = container(f"shop-s{number}-1", Labels=labels, state=RunState(pid=1))
            record = replace(record, id=f"{number:064x}")
            for action in ("start", "die"):
                events.publish(
                    "container", action, record.id, {"labels": "x" * 700}, container=record
                )
            text = chance.randbytes(2500).hex()
            lines = [
                JsonLogRecord(f"{text[at::50]}\n", time="2026-01-01T00:00:00Z") for at in range(50)
            ]
            events.record_exit(record, ContainerRunExit(ExitStatus(1, time.time_ns()), lines=lines))
            if turn % 100 == 99:
                for entry in journal.translate([events.notes.popleft() for _ in range(300)]):
                    journal.add(entry)
                journal.write({})


def measure(engine, work):
    """Return the medians of the clock's time, and of the processor time of daemon and client."""

    def read_s():
        children = resource.getrusage(resource.RUSAGE_CHILDREN)
        return time.perf_counter(), read_cpu_s(engine.process.pid) + sum(children[:2])

    def once():
        before = read_s()
        work()
        return [1000 * (b - a) for a, b in zip(before, read_s(), strict=True)]

    return [statistics.median(samples) for samples in zip(*(once() for _ in range(9)), strict=True)]


def measure_recorder():
    outcome = Outcome()
    with watch_engine(outcome) as engine:
        engine.stop()
        fill(file := engine.home / "data/recorder.db")
        engine.start()
        for number in range(CONTAINERS):
            engine.start_idle(f"idle-{number}")
        time.sleep(20)
        before_s = read_cpu_s(engine.process.pid)
        time.sleep(IDLE_S)
        share = 100 * (read_cpu_s(engine.process.pid) - before_s) / IDLE_S
        outcome.figures[f"the whole idle daemon, {CONTAINERS} containers"] = (
            f"{share:.2f} % of a core"
        )
        outcome.check(share < 0.5, "the recorder takes too much")
        size = sum(map(os.path.getsize, file.parent.glob("recorder.db*")))
        outcome.figures["the file and its log"] = f"{size / 1e6:.1f} MB"
        outcome.check(size <= 50e6, "the file is too large")
        works = {title: partial(engine.sampan, *words) for title, words in ASKED.items()}
        for span in ("1h", "24h"):
            path = f"/sampan/load?since={span}&points=24"
            works[f"24 points of {span} for all services"] = partial(engine.call, "GET", path)
        for title, work in works.items():
            clock_ms, busy_ms = measure(engine, work)
            outcome.figures[title] = f"{clock_ms:.0f} ms; processor {busy_ms:.0f} ms"
            outcome.check(min(clock_ms, busy_ms) < 200, f"{title} is too slow")
        check_log(engine, outcome)
    return outcome
