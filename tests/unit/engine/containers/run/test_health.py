import asyncio
from unittest.mock import Mock

from sampan.engine.containers.claims.claims import make_claims
from sampan.engine.containers.live import BackgroundTasks, LiveContainers
from sampan.engine.containers.record import Health, RunState
from sampan.engine.containers.run.health import HealthChecks
from sampan.engine.events import EventLog
from sampan.store.metadata import Documents
from sampan.wire.containers import HealthConfig
from unit.engine.containers.samples import container


class Probes:
    """The first one finds too many open files, all others are fine."""

    def __init__(self):
        self.count = 0
        self.enough = asyncio.Event()

    async def run_probe(self, *_args, **_options):
        self.count += 1
        if self.count == 1:
            raise OSError(24, "Too many open files")
        if self.count == 3:
            self.enough.set()
        return 0, b""


async def test_probes_continue_when_the_host_is_short_of_resources(registry, monkeypatch):
    background = BackgroundTasks()
    every = HealthConfig(Test=["CMD", "true"], Interval=1_000_000)
    record = container(state=RunState(pid=7, started_ns=1, health=Health()), Healthcheck=every)
    await registry.add(record)
    monkeypatch.setattr(Documents, "put", Mock(side_effect=OSError(28, "No space left on device")))
    probes = Probes()
    events = EventLog()
    unused = {"live": LiveContainers(), "paths": None, "workers": None, "get_actions": None}
    unused["claims"] = make_claims(registry, unused["live"], None, None)
    checks = HealthChecks(
        registry=registry, execs=probes, events=events, background=background, **unused
    )
    checks.watch(record)
    await asyncio.wait_for(probes.enough.wait(), 10)
    health = registry.get(record.id).state.health
    assert health.status == "healthy"
    assert [result.exit_code for result in health.log[:2]] == [-1, 0]
    assert "Too many open files" in health.log[0].output
    assert [event.action for event in events.list_history(0)] == ["health_status: healthy"]
    await background.aclose()
