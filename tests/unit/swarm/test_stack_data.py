import pytest
from msgspec.structs import replace

from sampan.recorder.swarm.stack_data import (
    RECENT_NS,
    NodeBackup,
    advise_on_lost_node,
    explain_missing_backup,
    is_backup_overdue,
    list_stack_data,
)
from sampan.swarm.model import NodeDescription, Service
from sampan.swarm.states import TaskState
from simulation.objects import job, make_store, node, spec, task

NODES = [node(f"id{n}", description=NodeDescription(hostname=f"node{n}")) for n in (1, 2)]
DATA = frozenset({"shop_data"})
VOLUME = {"Type": "volume", "Source": "shop_data", "Target": "/data"}
SAVED = NodeBackup(hostname="node2", repository="sftp:vault:/node2", saved_ns=1, saved=DATA)
UNSAVED = replace(SAVED, saved=frozenset(), unsaved=DATA)


def service(name="shop_db", constraints=("node.id==id2",), atomic="true", **parts):
    labels = {"com.docker.stack.namespace": "shop", "org.sampan.atomic": atomic}
    parts = {"Mounts": [VOLUME], "Placement": {"Constraints": constraints}} | parts
    return Service(id=name, spec=spec(name, Labels=labels, **parts))


async def locate(*items):
    return list_stack_data((await make_store(*NODES, *items)).tables)


@pytest.mark.parametrize(
    ("backup", "now_ns", "reason"),
    [
        (SAVED, RECENT_NS, ""),
        (SAVED, 2 * RECENT_NS + 1, "the last backup there was 4 days ago"),
        (replace(SAVED, is_on_schedule=True), 2 * RECENT_NS, ""),
        (UNSAVED, 1, "missing from the last backup there"),
        (replace(UNSAVED, repository=""), 1, "no backup is set up there"),
        (replace(SAVED, saved=frozenset(), excluded=DATA), 2 * RECENT_NS, ""),
    ],
)
async def test_a_volume_without_a_recent_backup_is_named(backup, now_ns, reason):
    [data] = await locate(service())
    expected = reason and f"shop_data on node2 ({reason})"
    assert explain_missing_backup(data, backup, now_ns) == expected


async def test_only_an_atomic_stack_without_an_upcoming_backup_has_a_problem():
    [atomic] = await locate(service())
    [plain] = await locate(service(atomic="false"))
    assert is_backup_overdue(atomic, UNSAVED)
    assert is_backup_overdue(atomic, replace(UNSAVED, is_on_schedule=True))
    assert not is_backup_overdue(atomic, replace(UNSAVED, is_on_schedule=True, new=DATA))
    assert not is_backup_overdue(plain, UNSAVED)


async def test_unpinned_volumes_are_found_by_their_tasks_and_network_volumes_are_ignored():
    nfs = VOLUME | {"VolumeOptions": {"DriverConfig": {"Options": {"type": "nfs"}}}}
    unpinned = service(constraints=(), Mounts=[nfs, VOLUME | {"Source": "slot{{.Task.Slot}}"}])
    running = task(state=TaskState.RUNNING, service_id="shop_db", node_id="id2")
    [data] = await locate(unpinned, running)
    assert (data.node_id, data.names, data.pinned) == ("id2", {"slot1"}, [])


@pytest.mark.parametrize("pin", ["node.id==id2", "node.hostname==node2", "node.id==removed"])
async def test_recovery_restores_first_and_never_reruns_a_migration(pin):
    constraints = [pin, "node.role==worker"]
    migration = service("shop_migrate", constraints, Mode=job())
    [data] = await locate(service(constraints=constraints), migration)
    assert advise_on_lost_node(data, SAVED, NODES[0], 1).Command.split(" && ") == [
        "sampan restore --from sftp:vault:/node2 --key-file key.txt shop_data",
        f"sampan service update -d --constraint-rm {pin} --constraint-add node.id==id1 shop_db",
    ]


async def test_no_recovery_is_offered_for_a_volume_without_a_backup():
    [data] = await locate(service())
    advice = advise_on_lost_node(data, UNSAVED, NODES[0], 1)
    assert "No backup has shop_data" in advice.Text
    assert not advice.Command
