"""What a new daemon makes of what a killed one left."""

import os
import signal
from pathlib import Path

import pytest

from integration.containers.waiting import eventually
from sampan.engine.containers import transitions
from sampan.engine.containers.run.restore import Restorer
from sampan.runtime.tasks import TaskService
from sampan.store.metadata import Documents

pytestmark = pytest.mark.anyio


async def test_exits_while_the_daemon_was_down_are_recorded(world, tmp_path):
    wait = "until [ -e /shared/exit ]; do sleep 0.05; done"
    binds = [f"{tmp_path}:/shared"]
    ended = await world.run("sh", "-c", f"{wait}; exit 7", Binds=binds)
    removed = await world.run("sh", "-c", f"{wait}; exit 8", Binds=binds, AutoRemove=True)
    again = await world.run(
        "sh", "-c", f"echo up; {wait}; exit 9", Binds=binds, restart="on-failure"
    )
    await world.die()
    (tmp_path / "exit").touch()
    directories = [world.paths.task_dir(identifier) for identifier in (ended, removed, again)]
    await eventually(lambda: all((directory / "exit.json").exists() for directory in directories))
    world = await world.reborn()
    state = world.state(ended)
    assert (state.status, state.exit_code) == ("exited", 7)
    assert world.registry.find(removed) is None
    assert not world.paths.container_dir(removed).exists()
    assert not world.snapshots.exists(removed)
    await eventually(lambda: world.log(again).count("up") >= 2)


async def test_a_reboot_stops_all_containers_and_restart_policies_start_them(world):
    plain = await world.run("sleep", "60")
    always = await world.run("sleep", "60", restart="always")
    unless = await world.run("sleep", "60", restart="unless-stopped")
    await world.stopper.stop(unless, 0)
    temporary = await world.run("sleep", "60", AutoRemove=True)
    world = await world.power_cut()
    assert (world.state(plain).status, world.state(plain).exit_code) == ("exited", 137)
    assert world.registry.find(temporary) is None
    await eventually(lambda: world.state(always).status == "running")
    assert world.state(unless).status == "exited"


async def test_volumes_and_logs_are_found_after_the_data_root_has_moved(world, monkeypatch):
    def refuse(*_):
        raise OSError(28, "No space left on device")

    script = "cat /data/file; echo kept > /data/file"
    container = await world.run("sh", "-c", script, Binds=["v1:/data"])
    await world.ended(container)
    await world.die()
    moved = world.home / "disk"
    moved.mkdir()
    (world.home / "data").rename(moved / "data")
    world.home = moved
    with monkeypatch.context() as patched:
        patched.setattr(Documents, "put", refuse)  # the new disk is full already
        world = await world.reborn()
    await world.starter.start(container)
    assert await world.ended(container) == 0
    assert "kept\n" in world.log(container)
    record = world.registry.get(container)
    assert record.mounts[0].source == f"{moved}/data/volumes/v1/_data"
    assert record.log_path == str(world.paths.log(container))


async def test_a_start_that_was_not_committed_is_undone(world):
    kept = await world.create("sleep", "60")
    temporary = await world.create("sleep", "60", AutoRemove=True)
    before = {identifier: world.registry.get(identifier) for identifier in (kept, temporary)}
    for identifier in before:
        await world.starter.start(identifier)
    pid = world.state(kept).pid
    for identifier, container in before.items():  # the daemon died between launch and commit
        await world.registry.update(identifier, lambda _, was=container: was)
    world = await world.reborn()
    assert world.state(kept).status == "created"
    assert world.registry.find(temporary) is None
    assert not (world.paths.task_dir(kept)).exists()
    await eventually(lambda: not _alive(pid))
    await world.starter.start(kept)
    assert world.state(kept).status == "running"


async def test_a_container_may_exit_before_its_uncommitted_start_is_undone(world, monkeypatch):
    temporary = await world.create("sleep", "60", AutoRemove=True)
    before = world.registry.get(temporary)
    await world.starter.start(temporary)
    pid = world.state(temporary).pid
    await world.registry.update(temporary, lambda _: before)
    reach = Restorer._connect_to_monitors

    async def reach_and_end(restorer):
        monitors = await reach(restorer)
        os.kill(pid, signal.SIGKILL)
        await monitors[temporary].wait()
        return monitors

    monkeypatch.setattr(Restorer, "_connect_to_monitors", reach_and_end)
    world = await world.reborn()
    assert world.registry.find(temporary) is None


def _alive(pid):
    return Path(f"/proc/{pid}").exists()


async def test_leftovers_without_a_record_are_cleaned(world):
    identifier = await world.run("sleep", "60")
    await world.stopper.stop(identifier, 0)
    await world.rootfs.acquire(identifier)  # as if mounted when the daemon died
    await world.workers.run(world.registry._documents.remove, identifier)
    world = await world.reborn()
    assert world.registry.find(identifier) is None
    assert not world.paths.container_dir(identifier).exists()
    assert not world.paths.rootfs(identifier).exists()
    assert not world.snapshots.exists(identifier)


async def test_an_interrupted_removal_is_finished(world):
    identifier = await world.create("true")
    await world.registry.update(identifier, transitions.mark_removing)
    world = await world.reborn()
    assert world.registry.find(identifier) is None
    assert not world.paths.container_dir(identifier).exists()


async def test_an_unrestorable_container_blocks_no_others_and_loses_nothing(world, monkeypatch):
    lost = await world.run("sleep", "60")
    other = await world.run("sleep", "60")
    adopt = TaskService.adopt

    async def refuse(tasks, spec):
        if spec.id == lost:
            raise OSError("nobody thought of this")
        return await adopt(tasks, spec)

    with monkeypatch.context() as patched:
        patched.setattr(TaskService, "adopt", refuse)
        world = await world.reborn()
    await world.stopper.stop(other, 0)
    assert _alive(f"{world.state(lost).pid}/root/bin/sh")
    world = await world.reborn()
    await world.stopper.stop(lost, 0)
    assert world.state(lost).exit_code == 137
