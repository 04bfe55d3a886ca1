import pytest

from sampan.runtime.monitor.loop import Loop
from sampan.runtime.monitor.oom import OomWatch


@pytest.fixture
def events(tmp_path):
    path = tmp_path / "memory.events"
    path.write_text("max 0\noom 0\noom_kill 0\n")
    return path


def test_an_oom_kill_is_reported_once_even_while_its_cgroup_is_being_removed(events):
    told = []
    watch = OomWatch(Loop(), str(events), lambda: told.append(1))
    watch.start()
    watch.check()
    assert told == []
    events.write_text("max 9\noom 1\noom_kill 1\n")
    events.unlink()
    watch.check()
    watch.check()
    watch.stop()
    assert told == [1]


def test_oom_kills_are_counted_as_long_as_the_cgroup_exists(events):
    watch = OomWatch(Loop(), str(events), lambda: None)
    events.write_text("oom 3\noom_kill 2\noom_group_kill 0\n")
    assert watch.kills == 2
    events.unlink()
    assert watch.kills == 0


@pytest.mark.parametrize(("counts", "is_at_limit"), [("oom 1", True), ("oom 0", False)])
def test_a_host_wide_oom_kill_is_not_attributed_to_the_limit(events, counts, is_at_limit):
    watch = OomWatch(Loop(), str(events), lambda: None)
    watch.start()
    events.write_text(f"max 0\n{counts}\noom_kill 1\n")
    watch.check()
    watch.stop()
    assert (watch.last_oom_ns > 0, watch.is_at_limit) == (True, is_at_limit)
