"""The file: its limits, what survives them, and what it does when it is damaged."""

import random
import time
import zlib
from contextlib import closing

import pytest

from sampan.engine.events import EventLog
from sampan.errors import Unavailable
from sampan.recorder import trimming
from sampan.recorder.facts import Problem
from sampan.recorder.journal import RecorderJournal
from sampan.recorder.settings import parse_recorder_settings
from sampan.recorder.store import RecorderStore
from sampan.wire.recorder.records import RecordedFact

SETTINGS = parse_recorder_settings({"max": "10m"})
DAY_S = 86400


@pytest.fixture
def store(tmp_path):
    with closing(RecorderStore(tmp_path / "recorder.db")) as opened:
        yield opened


def add(store, subjects, *, size=20_000, image=None, age_s=0, log=None):
    rows = [
        (subject, time.time() - age_s, 0, "exited", subject, subject, bytes(size), log)
        for subject in subjects
    ]
    store.write(rows, [(subject, image) for subject in subjects], {})
    trimming.trim_to_limit(store, SETTINGS)


def count(store, subject):
    return store.query("SELECT count(*) FROM records WHERE subject = ?", subject)[0][0]


def read_files(store):
    return b"".join(file.read_bytes() for file in store.path.parent.iterdir())


@pytest.mark.parametrize("loop", ["one name", "random names", "random names and images"])
def test_a_loop_of_short_lived_containers_evicts_only_its_own_records(store, loop):
    add(store, ["shop/web"] * 50, image=b"shop")
    store.query("UPDATE subjects SET first = first - 9999")
    add(store, ["crashed at once"], image=b"other")
    for turn in range(60):
        names = ["ci" if loop == "one name" else f"ci-{turn}-{number}" for number in range(10)]
        add(store, names, image=b"%d" % turn if "images" in loop else b"ci")
        assert sum(path.stat().st_size for path in store.path.parent.iterdir()) <= 10 << 20
    assert count(store, "shop/web") == 50
    assert count(store, "crashed at once") == ("images" not in loop)
    assert count(store, names[-1])


def test_old_samples_are_downsampled_and_old_records_expire(store):
    now_s = time.time()
    for age_s in (60, DAY_S, 10 * DAY_S, 31 * DAY_S, -400 * DAY_S):
        store.add_samples(now_s - age_s, {"web": [1] * 8})
        add(store, ["web"], size=1, age_s=age_s)
    trimming.expire(store, SETTINGS, now_s, [])
    steps = store.query("SELECT step, count(*) FROM samples GROUP BY step")
    assert (steps, count(store, "web")) == ([(60, 1), (600, 2), (3600, 3)], 4)
    trimming.expire(store, SETTINGS, now_s + 31 * DAY_S, [])  # also what a wrong clock has dated
    assert count(store, "web") == 0


def test_samples_leave_half_of_the_file_to_the_records(store):
    add(store, ["shop/web"] * 100)
    for minute in range(130):
        store.add_samples(time.time() + 60 * minute, {f"s{n}": [10**6] * 8 for n in range(600)})
    trimming.trim_to_limit(store, SETTINGS)
    assert count(store, "shop/web") == 100
    assert store.query("SELECT count(*) FROM samples WHERE step = 60")[0][0] < 130 * 600


def test_deleted_log_lines_leave_no_trace(store):
    secret = random.Random(1).randbytes(30_000)
    add(store, ["gone"], size=1, log=secret)
    assert secret[20_000:20_100] in read_files(store)
    store.delete_logs(lambda container: container == "gone")
    files = read_files(store)
    assert not any(secret[at : at + 32] in files for at in range(0, 30_000, 1000))


STATE = {"web": Problem(RecordedFact(Subject="web", Kind="oom", Time=1, What="did"), 1, 1)}


def test_a_damaged_file_is_moved_aside_and_the_open_problems_outlive_it(store):
    journal = RecorderJournal(store, SETTINGS)
    journal.write(STATE)
    store.close()
    damaged = b"no database" + store.path.read_bytes()[11:]
    store.path.write_bytes(damaged)
    with pytest.raises(Unavailable):
        store.query("SELECT * FROM records")
    assert [file.read_bytes() for file in store.path.parent.iterdir()] == [damaged]
    assert journal.needs_write(STATE)
    journal.write(STATE)
    assert journal.load_state() == (STATE, {})


def test_no_other_error_deletes_anything(store):
    journal = RecorderJournal(store, SETTINGS)
    journal.write(STATE)
    store.query("INSERT INTO state VALUES ('db', ?)", b'{"renamed": 1}')
    with pytest.raises(Unavailable):
        store.query("SELECT slip FROM records")
    with pytest.raises(Unavailable), store.transaction():
        zlib.decompress(b"damaged")
    assert journal.load_state() == (STATE, {})
    journal.write({})
    assert store.query("SELECT key FROM state") == [("db",)]


@pytest.mark.parametrize(
    "labels", [{"a.b": "x" * 200_000}, {f"a.{n}": "x" * 500 for n in range(400)}]
)
def test_a_burst_of_events_never_swells_the_file(store, labels, monkeypatch):
    journal = RecorderJournal(store, SETTINGS)
    events = EventLog()
    sizes = []
    make_room = trimming.trim_to_limit

    def measure_and_make_room(*arguments):
        sizes.append(sum(file.stat().st_size for file in store.path.parent.iterdir()))
        make_room(*arguments)

    monkeypatch.setattr(trimming, "trim_to_limit", measure_and_make_room)
    for _ in range(3):
        for _ in range(500):
            events.publish("container", "archive-path", "1", {**labels, "name": "web"})
        journal.translate(events.notes)
        events.notes.clear()
        journal.write({})
        assert max(sizes) <= 10 << 20
    _, recorded = journal.read_events(0, (0, 2**62), 10**8)
    assert {event.attributes["name"] for event in recorded} == {"web"}


def test_a_newer_file_is_left_alone(store):
    store.query("PRAGMA user_version = 2")
    store.query("PRAGMA journal_mode = DELETE")
    store.close()
    content = store.path.read_bytes()
    with pytest.raises(Unavailable, match="newer"):
        store.query("SELECT 1")
    assert store.path.read_bytes() == content
