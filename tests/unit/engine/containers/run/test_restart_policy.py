import asyncio

from msgspec.structs import replace

from sampan.engine.containers.record import RunState
from sampan.engine.containers.run.restart_policy import RestartManager
from sampan.lib.units import NANOS
from sampan.wire.containers import HostSettings, RestartSettings
from unit.engine.containers.samples import container

RUNNING = RunState(pid=1, started_ns=100 * NANOS)


def box(policy, **facts):
    host = HostSettings(RestartPolicy=RestartSettings(Name=policy))
    return replace(container(host=host), state=replace(RUNNING, **facts))


def test_delays_double_and_reset_after_a_good_run():
    restarts = RestartManager()
    record = box("always")
    soon = 101 * NANOS
    late = 120 * NANOS
    delays = [restarts.decide(record, exit_code=1, now_ns=soon).delay_s for _ in range(3)]
    assert delays == [0.1, 0.2, 0.4]
    assert restarts.decide(record, exit_code=1, now_ns=late).delay_s == 0.1


def test_a_users_stop_and_a_users_restart_are_respected():
    restarts = RestartManager()
    assert not restarts.decide(box("always", manually_stopped=True), exit_code=0, now_ns=1).restart
    record = box("always")
    restarts.suspend(record.id)
    assert not restarts.decide(record, exit_code=0, now_ns=1).restart
    restarts.resume(record.id)
    assert restarts.decide(record, exit_code=0, now_ns=1).restart


async def test_a_restart_delay_can_be_cancelled():
    restarts = RestartManager()
    record = box("always")
    waiting = asyncio.ensure_future(restarts.wait_for_backoff(record.id, 60))
    await asyncio.sleep(0)
    restarts.cancel(record.id)
    assert await waiting is False
    assert await restarts.wait_for_backoff(record.id, 0.01) is True
