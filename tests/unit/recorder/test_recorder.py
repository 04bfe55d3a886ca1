"""What the recorder's task stores, at whichever moment the daemon is killed."""

import asyncio

from sampan.engine.containers.io.logs import LogReading
from sampan.linux.cgroups import CgroupLayout, CgroupVersion
from sampan.recorder.delivery import AlertMessage, AlertReceiver
from sampan.recorder.facts import Problem
from sampan.recorder.recorder import Recorder
from sampan.recorder.settings import parse_recording
from unit.engine.conftest import database, paths, registry, shared  # noqa: F401 - fixtures


class Nothing:
    def find(self, _identifier):
        return None


async def test_a_problem_is_never_stored_as_announced_without_its_message(shared):  # noqa: F811
    shared["paths"].data_root.mkdir()
    recorder = Recorder(
        **shared,
        settings=parse_recording({}),
        layout=CgroupLayout(CgroupVersion.V2, {}, None),
        logs=LogReading(**shared, journal=None),
        trash=Nothing(),
        histories=None,
    )
    await recorder.alerts.add(AlertReceiver("http://127.0.0.1:1/"))
    written, write = [], recorder.journal.write
    recorder.journal.write = lambda state: (written.append(list(state.values())), write(state))
    recorder.events.open_problem("certificate a", "failed to renew", "no answer", "sampan domains")
    await recorder._work(looks=False)
    await asyncio.sleep(0)  # the sender begins
    await shared["background"].aclose()
    await recorder.aclose()
    pairs = [
        (
            any(isinstance(one, Problem) and one.is_announced for one in state),
            any(isinstance(one, AlertMessage) for one in state),
        )
        for state in written
    ]
    assert pairs == [(False, False), (True, True)]
