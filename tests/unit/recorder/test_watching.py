"""Problems that last as long as a watch finds their cause."""

import asyncio

from sampan.engine.findings import ProblemFinding, ProblemWatch
from sampan.recorder import watching
from sampan.recorder.delivery import AlertReceiver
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
        findings[0] = ProblemFinding(MIXED.subject, MIXED.what, "worker is old")
        await recorder.refresh()
        assert recorder.problems.open[MIXED.subject].fault.Detail == ": worker is old"

    async with open_recorder(shared) as recorder:
        findings.clear()
        await recorder.refresh()
        assert recorder.problems.open == {}
        assert list_titles(recorder) == [
            "release of shop was half installed",
            "resolved: release of shop was completed",
        ]


async def test_a_watch_that_fails_or_hangs_resolves_nothing(shared, monkeypatch):
    monkeypatch.setattr(watching, "_ANSWER_S", 0.05)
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
