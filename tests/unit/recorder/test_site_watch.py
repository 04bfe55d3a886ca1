"""When a site's outage is told, and how its end is worded."""

from types import SimpleNamespace

from msgspec.structs import replace

from sampan.engine.containers.record import ROLE_STOP_FIRST, ReplacementState, RunState
from sampan.recorder.settings import parse_recorder_settings
from sampan.recorder.sites import watch
from sampan.recorder.sites.verdicts import UNKNOWN, evaluate_containers, make_failure
from unit.engine.containers.samples import container

SUBJECT = "site a.test"


async def make_watch(shared, more_labels):
    labels = {"org.sampan.domain": "a.test", **more_labels}
    await shared["registry"].add(container(state=RunState(pid=1, started_ns=1), Labels=labels))
    return watch.SiteWatch(
        **shared, settings=parse_recorder_settings({}), store=None, problems={}, marks={}, log=None
    )


async def test_an_outage_is_reported_two_minutes_after_the_first_failed_probe(shared, monkeypatch):
    sites = await make_watch(shared, {})
    clock = SimpleNamespace(now_s=0)
    monkeypatch.setattr(watch, "time", SimpleNamespace(monotonic=lambda: clock.now_s))
    while not sites.find_problems():
        sites._apply_verdict(sites._sites[SUBJECT], make_failure("no answer"), clock.now_s + 0.1)
        clock.now_s += sites.settings.poll_interval_s
    assert clock.now_s == 120


async def test_a_site_silenced_by_its_label_is_not_reported_as_responding(shared):
    sites = await make_watch(shared, {"org.sampan.alerts": "false"})
    assert sites.find_problems() == []
    for subject in (SUBJECT, "certificate served for a.test"):
        assert sites.format_resolution(subject) == "was silenced by its label"


async def begin_stop_first_update(registry):
    """Add the new container of an update whose old container is still shutting down."""
    [old] = registry.list_all()
    replacement = ReplacementState(ROLE_STOP_FIRST, old.id, old.name)
    await registry.add(
        replace(old, id="b" * 64, name="new", state=RunState(), replacement=replacement)
    )


async def test_a_container_that_an_update_is_stopping_is_not_probed(shared):
    await make_watch(shared, {})
    assert evaluate_containers(shared["registry"].list_all()) is None
    await begin_stop_first_update(shared["registry"])
    assert evaluate_containers(shared["registry"].list_all()) is UNKNOWN


async def test_a_probe_that_an_update_interrupts_is_no_outage(shared):
    sites = await make_watch(shared, {})
    assert sites.find_problems() == []

    async def look(*_, **__):
        await begin_stop_first_update(shared["registry"])
        return make_failure("no answer")

    site = sites._sites[SUBJECT]
    site.checker = SimpleNamespace(poll=look)
    await sites._check_site(site)
    assert site.outage is None
