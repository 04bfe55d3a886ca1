"""Problems that last as long as a watch finds their cause."""

import asyncio
import time

from msgspec.structs import replace

from sampan.engine.containers.record import RunState
from sampan.engine.findings import ProblemFinding, ProblemWatch
from sampan.recorder import watching
from sampan.recorder.delivery import AlertReceiver
from sampan.recorder.problems import REMINDER_INTERVAL_S
from unit.engine.containers.samples import container
from unit.recorder.recorders import list_titles, open_recorder

MIXED = ProblemFinding("release of shop", "was half installed", "web is old", "sampan why shop")


async def test_a_finding_is_one_alert_and_is_resolved_also_after_a_restart(shared):
    findings = [MIXED]

    async def find():
        return list(findings)

    async with open_recorder(shared) as recorder:
        recorder.events.watches.append(ProblemWatch("releases", find, "was completed"))
        await recorder.alerts.add(AlertReceiver("http://127.0.0.1:1/"))
        await recorder.refresh()
        findings[0] = ProblemFinding(MIXED.subject, MIXED.summary, "worker is old")
        await recorder.refresh()
        assert recorder.problems.open[MIXED.subject].failure.Detail == ": worker is old"

    async with open_recorder(shared) as recorder:
        findings.clear()
        await recorder.refresh()
        assert recorder.problems.open == {}
        assert list_titles(recorder) == [
            "release of shop was half installed",
            "resolved: release of shop was completed",
        ]


async def test_a_watch_that_fails_or_hangs_resolves_nothing(shared, monkeypatch):
    monkeypatch.setattr(watching, "_WATCH_TIMEOUT_S", 0.05)
    calls = []

    async def find():
        calls.append(1)
        if len(calls) == 2:
            raise OSError("no answer")
        if len(calls) == 3:
            await asyncio.Event().wait()
        return [MIXED]

    async with open_recorder(shared) as recorder:
        recorder.events.watches.append(ProblemWatch("releases", find))
        for _ in range(5):
            await recorder.refresh()
        assert list(recorder.problems.open) == [MIXED.subject]
        assert len(calls) == 3


async def test_status_during_a_periodic_check_gets_a_fresh_result(shared, monkeypatch):
    monkeypatch.setattr(watching, "_WATCH_TIMEOUT_S", 60)
    findings = []
    asked = asyncio.Event()

    async def find():
        current = list(findings)
        asked.set()
        await asyncio.sleep(0.2)
        return current

    async with open_recorder(shared) as recorder, asyncio.TaskGroup() as beside:
        recorder.events.watches.append(ProblemWatch("releases", find))
        beside.create_task(recorder.refresh())
        await asked.wait()
        findings.append(MIXED)
        await recorder.refresh()
        assert list(recorder.problems.open) == [MIXED.subject]


def make_service(name):
    labels = {"com.docker.compose.project": "shop", "com.docker.compose.service": name}
    return container(f"shop-{name}-1", state=RunState(pid=1, started_ns=1), Labels=labels)


def add_release_watch(recorder, findings):
    async def find():
        return list(findings)

    recorder.events.watches.append(ProblemWatch("releases", find))


async def test_a_failed_update_and_its_leftovers_share_one_alert_and_one_resolution(shared):
    web = make_service("web")
    await shared["registry"].add(web)
    findings = [replace(MIXED, containers=[web], command="sampan compose -p shop rollback")]
    async with open_recorder(shared, calm="1s") as recorder:
        add_release_watch(recorder, findings)
        await recorder.alerts.add(AlertReceiver("http://127.0.0.1:1/"))
        recorder.record_note(web, "update_failed", reason="its migration exited with status 8")
        while not recorder.alerts.queued:
            await recorder.refresh()
        [message] = recorder.alerts.queued.values()
        assert list(recorder.problems.open) == ["shop/web", MIXED.subject]
        for text in (message.text, message.drop_container_output().text):
            assert "exited with status 8" in text
            assert "web is old.\n→ sampan compose -p shop rollback" in text
        tomorrow_s = time.time() + REMINDER_INTERVAL_S
        assert [fact.Subject for fact in recorder.problems.remind_due(tomorrow_s)] == ["shop/web"]

        findings.clear()
        await recorder.refresh()
        assert list(recorder.problems.open) == ["shop/web"]
        assert list_titles(recorder) == ["shop/web failed to update"]


async def test_a_timeline_has_each_finding_once_also_before_a_new_daemon_has_checked(shared):
    services = [make_service("web"), make_service("worker")]
    await shared["registry"].add(*services)
    async with open_recorder(shared) as recorder:
        add_release_watch(recorder, [replace(MIXED, containers=services)])
        for service in services:
            recorder.publish(service, "start")
        await recorder.refresh()

    async with open_recorder(shared) as recorder:
        await recorder.flush()
        for subject in ("shop/web", "shop/"):
            story = await recorder.open_timelines().build(subject)
            assert [fact.Subject for fact in story.Related] == [MIXED.subject]
