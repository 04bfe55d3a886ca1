"""The machine's own problems: its memory, its reboots, and a disk that doesn't answer."""

import asyncio
import threading

import pytest

from sampan.recorder import disks, machine
from sampan.recorder.delivery import AlertReceiver
from sampan.recorder.machine import MemorySpace
from unit.recorder.recorders import list_titles, open_recorder

GB = 1 << 30


async def refresh_until(recorder, count):
    while len(recorder.alerts.waiting) < count:
        await recorder.refresh()
        await asyncio.sleep(0.02)


async def test_a_lasting_lack_of_memory_is_a_problem_until_there_is_plenty(shared, monkeypatch):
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
        await recorder.refresh()
    assert list_titles(recorder) == [
        "the memory was nearly used up",
        "resolved: the memory had room again",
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
            patch.setattr(machine.MachineWatch, "note_end", lambda _: None)
        async with open_recorder(shared) as recorder:
            await recorder.refresh()
    (tmp_path / "boot_id").write_text(boot)
    async with open_recorder(shared) as recorder:
        await recorder.refresh()
        story = await recorder.open_stories().tell("the machine")
    assert list(recorder.problems.open) == problems
    assert [fact.Kind for fact in story.Facts] == facts


async def test_a_full_disk_that_falls_silent_is_not_resolved(shared, monkeypatch):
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
