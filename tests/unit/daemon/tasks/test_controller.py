"""Which containers are a swarm's: they are removed when it no longer knows their task. And when a
task may begin."""

import os
import subprocess
import sys
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
from msgspec.structs import replace

from sampan.daemon.tasks import controller as task_controller
from sampan.daemon.tasks.controller import ContainerController, DependencyNotReady, get_task_id
from sampan.daemon.tasks.file_renewal import list_stale
from sampan.daemon.tasks.payloads import Payload, PayloadFiles
from sampan.lib.concurrency.workers import Workers
from sampan.swarm.agent.dependencies import Dependencies
from sampan.swarm.model import Task, TaskAttachment
from sampan.wire.services import TaskSpec
from unit.engine.containers.samples import container

PROGRAM = """
import os, sys
os.chroot(sys.argv[1])
print("there", flush=True)
sys.stdin.read()
"""
LABELS = {"com.docker.swarm.task.name": "db", "com.docker.swarm.task.id": "t1"}


def test_an_image_cannot_impersonate_a_task():
    made = container("db", Labels=LABELS)
    assert get_task_id(replace(made, explicit_label_names=tuple(LABELS))) == "t1"
    assert get_task_id(replace(made, explicit_label_names=())) == ""
    assert get_task_id(replace(made, name="other", explicit_label_names=tuple(LABELS))) == ""


async def test_a_task_waits_for_its_address_instead_of_failing():
    """A stack that is deployed at once after its removal: its networks are told a moment late."""
    network = AsyncMock(is_address_assigned=AsyncMock(return_value=False))
    place = TaskAttachment(network_id="n1", addresses=("10.0.1.5/24", "fd00::5/64"))
    task = Task(id="t1", spec=TaskSpec(), networks=(place,))
    controller = ContainerController(SimpleNamespace(network=network), task, None, Dependencies())
    with pytest.raises(DependencyNotReady, match="the task's address"):
        await controller._check_networks()
    network.is_address_assigned.side_effect = lambda *asked: asked == ("n1", "10.0.1.5")
    await controller._check_networks()


class Killed(BaseException):
    """The daemon is, at that line."""


async def test_a_signal_is_sent_though_the_daemon_was_killed_before(tmp_path, monkeypatch):
    engine = Mock(files=PayloadFiles(tmp_path), workers=Workers())
    changed = [0]
    kill = engine.lifecycle.stopper.kill = AsyncMock(side_effect=[Killed, None])
    payload = Payload("/run/secrets/a", b"new", os.getuid(), os.getgid(), 0o400, signal="HUP")
    running = SimpleNamespace(id="c1", state=SimpleNamespace(running=True, pid=1))
    monkeypatch.setattr(engine.files, "_ensure_mounted", lambda: None)
    monkeypatch.setattr(task_controller, "list_stale", lambda _pid, _found: list(changed))
    monkeypatch.setattr(task_controller, "replace_files", lambda _pid, _files: changed.clear())
    monkeypatch.setattr(ContainerController, "_find_container", lambda _: running)
    monkeypatch.setattr(ContainerController, "_render_payloads", lambda _: [payload])

    def renew():
        return ContainerController(
            engine, Task(id="t1", spec=TaskSpec()), None, None
        ).update_files()

    with pytest.raises(Killed):
        await renew()
    await renew()
    await renew()
    assert [call.args for call in kill.await_args_list] == [("c1", "HUP")] * 2


@pytest.mark.skipif(os.geteuid() != 0, reason="another process's mounts need root")
def test_files_are_seen_though_the_program_has_another_root(tmp_path):
    """Otherwise each start of the daemon renews them and sends their signals."""
    there = tmp_path / "secret"
    there.write_text("same")
    (tmp_path / "empty").mkdir()
    payload = Payload(str(there), b"same", 0, 0, 0o444)
    command = [sys.executable, "-c", PROGRAM, str(tmp_path / "empty")]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as program:
        program.stdout.readline()
        assert list_stale(program.pid, [payload]) == []
        assert list_stale(program.pid, [replace(payload, content=b"other")]) == [0]
        program.stdin.close()
