"""The claim and the choice of snapshots of `rollback --with-data`."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from sampan.engine.containers.claims.claims import DataInUse
from sampan.engine.containers.record import MountPoint, RunState
from sampan.engine.updates.data import UpdateData
from sampan.engine.updates.data_rollback import DataRollback
from sampan.engine.updates.snapshot_choice import SnapshotChooser
from sampan.errors import Conflict
from sampan.volumes.mount_sources import resolve_location
from sampan.wire.extensions.labels import COMPOSE_PREFIX
from sampan.wire.projects.replacement import DataRollbackRequest, ProjectChange
from unit.engine.containers.samples import container

MOUNTS = (MountPoint("volume", "/d", name="db"),)


def name_snapshot(number):
    return f"before-update-20260101-000000.{number}"


@pytest.fixture
def rollback(shared):
    """Return a rollback for a volume that has the snapshots of the changes 1 and 2."""

    async def list_attempts(_project, number):
        snapshot = name_snapshot(number)
        return [ProjectChange(Number=number, Time=0, Command="up", Replaced=[], Snapshot=snapshot)]

    data = UpdateData(**shared, store=shared["claims"].users.store)
    data.store.create("db")
    stored = data.get_snapshots(resolve_location(data.store, "db", "")).stored
    for number in (1, 2):
        stored.add(name_snapshot(number), data.store.create_draft())
    histories = AsyncMock(list_attempts=list_attempts, list_entries=lambda _: [])
    chooser = SnapshotChooser(**shared, data=data, histories=histories, volumes=None)
    copier = SimpleNamespace(swap_in=AsyncMock())
    return DataRollback(
        **shared,
        data=data,
        copier=copier,
        chooser=chooser,
        histories=histories,
        starter=AsyncMock(),
        stopper=AsyncMock(),
        watch=AsyncMock(),
    )


async def test_no_container_starts_on_partially_restored_data(rollback, registry):
    web = container("web", mounts=MOUNTS)
    cron = container("cron", mounts=MOUNTS)
    await registry.add(web, cron)
    await rollback.claims.admit(cron)
    barred = []

    async def swap_in(*_names, progress):
        barred.extend(map(rollback.claims.is_blocked, (web, cron)))

    rollback.copier.swap_in = swap_in
    await rollback.roll_back("site", DataRollbackRequest(Changes={web.id: 1}))
    assert barred == [True, True]
    assert not rollback.claims.is_blocked(web)


async def test_another_running_container_on_the_data_is_reported_also_by_a_dry_run(
    rollback, registry
):
    web = container("web", mounts=MOUNTS)
    await registry.add(web, container("cron", state=RunState(pid=7), mounts=MOUNTS))
    with pytest.raises(DataInUse, match="cron"):
        await rollback.roll_back("site", DataRollbackRequest(Changes={web.id: 1}, DryRun=True))


async def test_the_snapshot_of_the_earlier_of_two_changes_is_used(rollback, registry):
    web = container("web", mounts=MOUNTS)
    worker = container("worker", mounts=MOUNTS)
    await registry.add(web, worker)
    asked = DataRollbackRequest(Changes={worker.id: 1, web.id: 2}, DryRun=True)
    assert (await rollback.roll_back("site", asked)).Snapshots == {"db": name_snapshot(1)}


async def test_a_printed_command_leaves_the_snapshot_of_a_dependencys_update_alone(
    rollback, registry
):
    web = container("web", mounts=MOUNTS)
    await registry.add(web)
    place = await rollback.claims.users.resolve_source(volume="db")
    stored = rollback.data.get_snapshots(place).stored
    stored.add(f"{name_snapshot(3)}-0123456789ab", rollback.data.store.create_draft())
    attempts = await rollback.histories.list_attempts("site", 3)
    assert await rollback.chooser._select_for_container(web, attempts, {}, is_replaced=False)
    assert not await rollback.chooser._select_for_container(
        web, attempts, {"/srv": "other"}, is_replaced=False
    )


async def test_an_unready_service_does_not_keep_other_services_stopped(rollback, registry):
    stopped = RunState(manually_stopped=True)
    members = [container(name, state=stopped, mounts=MOUNTS) for name in ("web", "worker")]
    await registry.add(*members)
    rollback.watch.await_first_ready.side_effect = [Conflict("it isn't ready"), None]
    asked = DataRollbackRequest(Changes={member.id: 1 for member in members})
    with pytest.raises(Conflict, match="the data was restored, but it isn't ready"):
        await rollback.roll_back("site", asked)
    assert rollback.starter.start.await_count == 2
    rollback.histories.record_data_restored.assert_awaited_once()


async def test_a_stopped_migration_does_not_run_on_the_restored_data(rollback, registry):
    def make_stopped(service, needs=""):
        labels = {"project": "site", "service": service, "depends_on": needs}
        labels = {COMPOSE_PREFIX + key: value for key, value in labels.items()}
        state = RunState(manually_stopped=True)
        return container(service, state=state, mounts=MOUNTS, Labels=labels)

    web = make_stopped("web", "migrate:service_completed_successfully:false")
    await registry.add(web, make_stopped("migrate"))
    await rollback.roll_back("site", DataRollbackRequest(Changes={web.id: 1}))
    rollback.starter.start.assert_awaited_once_with(web.id)


@pytest.mark.parametrize(
    ("migrated_ns", "suffix"), [(0, "-0123456789ab"), (1, ""), (1 << 62, "-0123456789ab")]
)
async def test_the_snapshot_of_the_clean_stop_is_used_unless_a_migration_came_first(
    rollback, registry, migrated_ns, suffix
):
    web = container("web", mounts=MOUNTS)
    await registry.add(web)
    stored = rollback.data.get_snapshots(resolve_location(rollback.data.store, "db", "")).stored
    stored.add(f"{name_snapshot(2)}-0123456789ab", rollback.data.store.create_draft())
    [change] = await rollback.histories.list_attempts("site", 2)
    change = replace(change, Id="a", HasMigrated=bool(migrated_ns), MigratedNs=migrated_ns)
    rollback.histories.list_attempts = AsyncMock(return_value=[change])
    result = await rollback.roll_back("site", DataRollbackRequest(Changes={web.id: 2}, DryRun=True))
    assert result.Snapshots == {"db": name_snapshot(2) + suffix}
