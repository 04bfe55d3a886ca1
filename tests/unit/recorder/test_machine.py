"""The machine's own problems: its memory, its reboots, and a disk that doesn't answer."""

import asyncio
import errno
import os
import shutil
import threading
import time
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest

from sampan.engine.containers.record import MountPoint, RunState
from sampan.recorder import disks, machine
from sampan.recorder.delivery import AlertReceiver
from sampan.recorder.machine import MemorySpace
from unit.engine.containers.samples import container
from unit.recorder.recorders import list_titles, open_recorder

GB = 1 << 30


async def refresh_until(recorder, count):
    while len(recorder.alerts.queued) < count:
        await recorder.refresh()
        await asyncio.sleep(0.02)


async def test_persistent_low_memory_is_a_problem_until_plenty_is_free(shared, monkeypatch):
    async with open_recorder(shared, calm="1s") as recorder:
        await recorder.alerts.add(AlertReceiver("http://127.0.0.1:1/"))
        monkeypatch.setattr(machine, "measure_memory", lambda: MemorySpace(GB // 10, 4 * GB))
        await recorder.refresh()
        assert recorder.problems.open == {}
        await refresh_until(recorder, 1)
        monkeypatch.setattr(machine, "measure_memory", lambda: MemorySpace(GB // 4, 4 * GB))
        await recorder.refresh()
        assert list(recorder.problems.open) == ["the memory"]
        monkeypatch.setattr(machine, "measure_memory", lambda: MemorySpace(GB, 4 * GB))
        await refresh_until(recorder, 2)
    assert list_titles(recorder) == [
        "the memory was nearly used up",
        "resolved: the memory was available again",
    ]


@pytest.mark.parametrize(
    ("is_orderly", "boot", "problems", "facts"),
    [(True, "2", [], ["booted"]), (False, "2", ["the machine"], ["failed"]), (False, "1", [], [])],
)
async def test_only_a_reboot_without_a_shutdown_is_a_problem(
    shared, monkeypatch, tmp_path, *, is_orderly, boot, problems, facts
):
    monkeypatch.setattr(machine, "_BOOT_ID", tmp_path / "boot_id")
    (tmp_path / "boot_id").write_text("1")
    with monkeypatch.context() as patch:
        if not is_orderly:
            patch.setattr(machine.MachineWatch, "record_shutdown", lambda _: None)
        async with open_recorder(shared) as recorder:
            await recorder.refresh()
    (tmp_path / "boot_id").write_text(boot)
    async with open_recorder(shared) as recorder:
        await recorder.refresh()
        story = await recorder.open_timelines().build("the machine")
    assert list(recorder.problems.open) == problems
    assert [fact.Kind for fact in story.Facts] == facts


async def test_a_full_disk_that_stops_responding_is_not_resolved(shared, monkeypatch):
    answered = threading.Event()
    full = disks.DiskSpace(0, GB, 1.0)
    async with open_recorder(shared, calm="1s") as recorder:
        await recorder.alerts.add(AlertReceiver("http://127.0.0.1:1/"))
        monkeypatch.setattr(disks, "measure_disk", lambda _: full)
        await refresh_until(recorder, 1)
        monkeypatch.setattr(disks, "measure_disk", lambda _: answered.wait() and full)
        await refresh_until(recorder, 2)
        answered.set()
    assert list_titles(recorder) == ["the disk was nearly full", "the disk stopped answering"]


@asynccontextmanager
async def watching_second_disk(shared, monkeypatch, folder, calm):
    """Yield a recorder that has measured a container's disk at `folder`."""
    media = MountPoint(type="bind", destination="/media", source=f"{folder}/photos", rw=True)
    await shared["registry"].add(container(state=RunState(started_ns=1), mounts=(media,)))
    (folder / "photos").mkdir(parents=True)

    def find_mount(path):
        point = str(path).removesuffix("/photos")
        return SimpleNamespace(mount_point=point, device=point, fstype="ext4")

    monkeypatch.setattr(disks, "find_mount", find_mount)
    monkeypatch.setattr(disks.DiskSpace, "is_low", lambda *_: False)
    async with open_recorder(shared, calm=calm) as recorder:
        await recorder.alerts.add(AlertReceiver("http://127.0.0.1:1/"))
        while len(recorder.disks.describe()) < 2:
            await recorder.refresh()
        yield recorder


async def refresh_for(recorder, span_s):
    end_s = time.monotonic() + span_s
    while time.monotonic() < end_s:
        await recorder.refresh()
        await asyncio.sleep(0.05)


async def test_a_disk_that_answers_only_with_errors_is_not_resolved(shared, monkeypatch, tmp_path):
    folder = tmp_path / "media"
    statvfs = os.statvfs

    def fail_on_media(path):
        if str(path).startswith(str(folder)):
            raise OSError(errno.ESTALE, "Stale file handle")
        return statvfs(path)

    async with watching_second_disk(shared, monkeypatch, folder, "1s") as recorder:
        monkeypatch.setattr(os, "statvfs", fail_on_media)
        await refresh_for(recorder, 1.2)  # after which its mount is looked for again
        await refresh_until(recorder, 1)
    assert list_titles(recorder) == [f"disk {folder} stopped answering"]


async def test_a_disk_removed_with_its_directory_is_not_a_problem(shared, monkeypatch, tmp_path):
    async with watching_second_disk(shared, monkeypatch, tmp_path / "media", "2s") as recorder:
        shutil.rmtree(tmp_path / "media")
        await refresh_for(recorder, 1.1)
    assert list_titles(recorder) == []


async def test_an_unresponsive_disk_that_was_mounted_later_is_a_problem(
    shared, monkeypatch, tmp_path
):
    folder = tmp_path / "media"
    find_place = disks._find_writable_mount

    def fail_on_media(source):
        if source == str(folder / "photos"):
            raise TimeoutError
        return find_place(source)

    async with watching_second_disk(shared, monkeypatch, folder, "1s") as recorder:
        monkeypatch.setattr(disks, "_find_writable_mount", fail_on_media)
        await refresh_until(recorder, 1)
    assert list_titles(recorder) == [f"disk {folder}/photos stopped answering"]
