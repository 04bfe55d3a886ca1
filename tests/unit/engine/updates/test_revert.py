"""The decision whether a place goes back by itself."""

import asyncio
from contextlib import nullcontext

import pytest
from msgspec.structs import replace

from sampan.engine.containers.record import ROLE_STOP_FIRST, MountPoint, ReplacementState, RunState
from sampan.engine.updates.data import UpdateData
from sampan.engine.updates.revert import DataReverter
from sampan.wire.projects.replacement import DataResult, ProjectChange
from unit.engine.containers.samples import container

SNAPSHOT = "before-update-20260101-000000.1-0123456789ab"


@pytest.fixture
def data(shared):
    return UpdateData(**shared, store=shared["claims"].users.store)


@pytest.fixture
def file(data):
    data.store.create("db")
    path = data.store.mountpoint("db") / "file"
    path.write_text("old")
    return path


@pytest.fixture
def fail(shared, registry, data, file):
    """Return a function that lets an update of a volume's container fail, and sets back."""

    async def fail(meanwhile=None, other_writers=()):
        mounts = (MountPoint("volume", "/d", name="db"),)
        old = container("web", mounts=mounts)
        writers = None if other_writers is None else dict(other_writers)
        replacement = ReplacementState(
            ROLE_STOP_FIRST, old.id, "web", snapshot=SNAPSHOT, other_writers=writers
        )
        new = container("new", state=RunState(started_ns=1), mounts=mounts)
        new = replace(new, replacement=replacement)
        await registry.add(old, new)
        await data.snapshot_stop_first(new, nullcontext(), lambda _: None)
        file.write_text("migrated")
        if meanwhile:
            await meanwhile(new)
        set_back = DataReverter(**shared, data=data)
        (outcome,) = await set_back.run(new)
        await set_back.drop_snapshots(new, [outcome])
        return outcome

    return fail


def has_snapshot(file):
    return (file.parent.with_name("_snapshots") / SNAPSHOT).exists()


async def test_a_volume_without_other_writers_is_reverted(fail, file):
    assert (await fail()).Result is DataResult.REVERTED
    assert (file.read_text(), has_snapshot(file)) == ("old", False)


@pytest.mark.parametrize(
    ("other_writers", "why"), [({"db": "cron"}, "cron may have"), (None, "weren't tracked")]
)
async def test_a_known_or_unknown_writer_keeps_data_and_snapshot(fail, file, other_writers, why):
    outcome = await fail(other_writers=other_writers)
    assert (outcome.Result, why in outcome.Why) == (DataResult.CHANGED, True)
    assert (file.read_text(), has_snapshot(file)) == ("migrated", True)


async def test_nothing_is_reverted_once_the_watch_and_its_record_are_gone(fail, file, registry):
    outcome = await fail(lambda new: registry.remove(new.id))
    assert (outcome.Result, file.read_text()) == (DataResult.CHANGED, "migrated")


async def test_nothing_is_reverted_while_a_writer_is_running(fail, file, registry):
    point = MountPoint("bind", "/d", source=str(file.parent.parent))
    writer = container("agent", state=RunState(pid=7), mounts=(point,))
    outcome = await fail(lambda _: registry.add(writer))
    assert (outcome.Why, file.read_text()) == ("agent may also write to it", "migrated")


async def test_a_revert_interrupted_by_a_crash_is_reported_if_it_cannot_resume(fail, data, file):
    async def crash(_new):
        stored = data.get_snapshots(await data.claims.users.resolve_source(volume="db")).stored
        stored.add(SNAPSHOT.replace("before-update", "replaced"), data.store.create_draft())

    assert "INTERRUPTED HALFWAY" in (await fail(crash, {"db": "cron"})).Why


async def test_a_change_is_saved_while_a_dependencys_successor_waits_for_it(data, registry, file):
    mounts = (MountPoint("volume", "/d", name="db"),)
    old = container("db", mounts=mounts)
    waiting = replace(
        container("new", mounts=mounts), replacement=ReplacementState(ROLE_STOP_FIRST, old.id, "db")
    )
    await registry.add(old, waiting)
    with data.claims.users.mark_updating(old):
        change = ProjectChange(Number=1, Time=0, Command="up", Replaced=[], Snapshot=SNAPSHOT)
    await asyncio.wait_for(data.snapshot_all([old], change), 20)
    assert has_snapshot(file)
