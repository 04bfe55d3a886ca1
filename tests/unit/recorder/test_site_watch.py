"""When a site's outage is told, and how its end is worded."""

from types import SimpleNamespace

from sampan.engine.containers.record import RunState
from sampan.recorder.settings import parse_recording
from sampan.recorder.sites import watch
from sampan.recorder.sites.verdicts import fail
from unit.engine.containers.samples import container

SUBJECT = "site a.test"


async def make_watch(shared, more_labels):
    labels = {"org.sampan.domain": "a.test", **more_labels}
    await shared["registry"].add(container(state=RunState(pid=1, started_ns=1), Labels=labels))
    return watch.SiteWatch(
        **shared, settings=parse_recording({}), store=None, problems={}, marks={}, log=None
    )


async def test_an_outage_is_told_at_the_look_that_comes_two_minutes_after_its_first(
    shared, monkeypatch
):
    sites = await make_watch(shared, {})
    clock = SimpleNamespace(now_s=0)
    monkeypatch.setattr(watch, "time", SimpleNamespace(monotonic=lambda: clock.now_s))
    while not sites.find():
        sites._take(sites._sites[SUBJECT], fail("no answer"), clock.now_s + 0.1)
        clock.now_s += sites.settings.look_s
    assert clock.now_s == 120


async def test_a_site_that_its_label_has_silenced_is_not_said_to_answer(shared):
    sites = await make_watch(shared, {"org.sampan.alerts": "false"})
    assert sites.find() == []
    for subject in (SUBJECT, "certificate served for a.test"):
        assert sites.word_end(subject) == "was silenced by its label"
