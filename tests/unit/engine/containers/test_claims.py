"""Who uses a place, and which claims and starts exclude each other."""

import asyncio
from functools import partial

import pytest
from msgspec.structs import replace

from sampan.engine.containers.claims.claims import DataClaimed, DataInUse
from sampan.engine.containers.record import ROLE_STOP_FIRST, MountPoint, ReplacementState, RunState
from sampan.errors import Conflict
from sampan.volumes.mount_sources import DataLocation
from unit.engine.containers.samples import container

RUNNING = RunState(pid=7, started_ns=1)


@pytest.fixture
def claims(shared):
    return shared["claims"]


@pytest.fixture
def place(tmp_path):
    (tmp_path / "srv/data/db").mkdir(parents=True)
    (tmp_path / "link").symlink_to("srv/data")
    return DataLocation("data", tmp_path / "srv/data")


@pytest.fixture
def add(registry, tmp_path):
    async def add(path, *, name="box", rw=True, state=RUNNING):
        point = MountPoint("bind", "/d", source=str(tmp_path / path), rw=rw)
        await registry.add(added := container(name, state=state, mounts=(point,)))
        return added

    return add


async def is_waiting(task):
    """Return whether a task is still waiting when it has had time for its look at the disk."""
    await asyncio.wait([task], timeout=0.3)
    return not task.done()


@pytest.mark.parametrize(
    ("path", "rw", "is_writer", "is_in_the_way_of_a_swap"),
    [
        ("srv/data", True, True, True),
        ("srv", True, True, True),
        ("srv/data/db", True, True, True),
        ("link/db", True, True, True),
        ("srv/data-2", True, False, False),
        ("srv/data", False, False, True),
        ("srv/data/db", False, False, True),
        ("srv", False, False, False),
    ],
)
async def test_containers_that_mount_a_path_its_parent_or_its_child_are_found(
    claims, place, add, *, path, rw, is_writer, is_in_the_way_of_a_swap
):
    await add(path, rw=rw)
    await add("srv/data", name="stopped", state=RunState())
    assert len(await claims.users.list_users([place])) == is_writer
    assert (
        len(await claims.users.list_users([place], include_readers=True)) == is_in_the_way_of_a_swap
    )


async def test_a_bind_backed_volume_resolves_to_its_host_directory(claims, registry, place):
    options = {"type": "none", "o": "bind", "device": str(place.path / "db")}
    claims.users.store.create("db", options=options)
    point = MountPoint("volume", "/d", name="db", source="/unused")
    await registry.add(container(state=RUNNING, mounts=(point,)))
    assert await claims.users.list_users([place])


async def test_a_running_container_keeps_the_path_that_its_symlink_resolved_to(
    claims, registry, place, add, tmp_path
):
    writer = await add("link", state=RunState())
    async with claims.admit_start(writer):
        await registry.update(writer.id, partial(replace, state=RUNNING))
    (tmp_path / "link").unlink()
    (tmp_path / "link").symlink_to("elsewhere")
    assert await claims.users.list_writable_sources([registry.get(writer.id)]) != []
    assert await claims.users.list_users([place])


async def test_an_exclusive_claim_is_refused_during_a_run_a_start_or_an_update(claims, place, add):
    async def be_alone():
        async with claims.claim_exclusive([place], "restored"):
            return True

    stopped = await add("srv", state=RunState())
    assert await be_alone()
    async with claims.admit_start(stopped):
        with pytest.raises(DataInUse, match="data is in use by running containers: box"):
            await be_alone()
    with claims.users.mark_updating(stopped), pytest.raises(DataInUse):
        await be_alone()
    await add("srv/data/db", name="reader", rw=False)
    with pytest.raises(DataInUse, match="reader"):
        await be_alone()


async def test_a_start_waits_for_an_exclusive_claim_on_its_data(claims, place, add):
    writer = await add("link/db", state=RunState())
    stranger = await add("elsewhere", name="stranger", state=RunState())
    async with claims.claim_exclusive([place], "restored"):
        await claims.admit(stranger)
        admission = asyncio.create_task(claims.admit(writer))
        assert await is_waiting(admission)
    await admission


async def test_an_exclusive_claim_blocks_all_claims_and_a_copy_claim_only_other_copies(
    claims, place
):
    inside = DataLocation("db", place.path / "db")
    async with claims.claim_exclusive([inside], "restored"):
        with pytest.raises(DataClaimed, match="volume data is being restored"):
            await claims.claim_copy(place).__aenter__()
        with pytest.raises(DataClaimed):
            await claims.freeze_writers([place], timeout_s=0).__aenter__()
    async with claims.claim_read([place]), claims.freeze_writers([place]), claims.claim_copy(place):
        with pytest.raises(DataClaimed, match="is being copied"):
            await claims.claim_copy(inside).__aenter__()
    async with claims.claim_read([place]):
        with pytest.raises(DataClaimed):
            await claims.claim_exclusive([inside], "restored").__aenter__()


async def test_writers_are_not_paused_during_their_update(claims, place, add):
    with (
        claims.users.mark_updating(await add("srv/data")),
        pytest.raises(Conflict, match="updated"),
    ):
        await claims.freeze_writers([place], timeout_s=0).__aenter__()


async def test_a_watch_notes_other_writers_before_they_start(claims, registry, place, add):
    old = await add("srv/data", name="web", state=RunState())
    new = await add("srv/data", name="hidden")
    replacement = ReplacementState(ROLE_STOP_FIRST, old.id, "web", other_writers={})
    await registry.update(new.id, partial(replace, replacement=replacement))
    for harmless in (old, await add("srv/data", name="reader", rw=False, state=RunState())):
        async with claims.admit_start(harmless):
            assert registry.get(new.id).replacement_state.other_writers == {}
    async with claims.admit_start(await add("srv", name="cron", state=RunState())):
        assert registry.get(new.id).replacement_state.other_writers == {str(place.path): "cron"}
