"""Containers from create to remove, on the real mechanisms."""

import asyncio
from pathlib import Path

import pytest

from integration.containers.waiting import eventually
from sampan.engine.containers.io.attach import AttachOptions, ContainerAttacher
from sampan.engine.containers.registry import ContainerNameTaken, NoSuchContainer
from sampan.engine.containers.run.remove import CannotRemove
from sampan.engine.containers.run.start import CommandNotStarted
from sampan.engine.containers.run.stop import CannotKill
from sampan.errors import Conflict, InvalidArgument, NotFound, NotModified, SampanError
from sampan.linux.mounts import list_mounts_below
from sampan.store.metadata import Documents
from sampan.store.trees.members import NoSpace
from sampan.wire.container_views import UpdateRequest
from sampan.wire.containers import LogSettings, Mount, PortBinding
from sampan.wire.filters import Filters
from support.ports import find_free_port

pytestmark = pytest.mark.anyio


def nothing_left(world, identifier):
    paths = world.paths
    places = [paths.container_dir(identifier), paths.task_dir(identifier), paths.rootfs(identifier)]
    return (
        not any(place.exists() for place in places)
        and not world.snapshots.exists(identifier)
        and not (world.home / "exec" / "netns" / identifier).exists()
        and not list_mounts_below(world.paths.rootfs_mounts)
    )


def network_namespace(pid):
    return f"{Path(f'/proc/{pid}/ns/net').readlink()}\n"


async def test_a_run_emits_its_events_in_order(world):
    identifier = await world.run("sh", "-c", "echo hello; exit 3", name="story")
    assert await world.ended(identifier) == 3
    assert world.log(identifier) == "hello\n"
    state = world.state("story")
    assert (state.status, state.exit_code) == ("exited", 3)
    await world.remover.remove("story")
    assert world.story(identifier) == ["create", "start", "die", "destroy"]
    die = next(event for event in world.events_of(identifier) if event.action == "die")
    assert die.attributes["exitCode"] == "3"
    assert die.attributes["execDuration"] == "0"
    assert nothing_left(world, identifier)


async def test_auto_removed_containers_leave_nothing(world):
    script = "echo x > /data/f; exit 6"
    identifier = await world.create("sh", "-c", script, AutoRemove=True, Binds=["/data"])
    ticket = world.waiter.register(identifier, "removed")
    await world.starter.start(identifier)
    assert (await ticket.result()).exit_code == 6
    assert world.registry.find(identifier) is None
    assert world.story(identifier) == ["create", "start", "die", "destroy"]
    await eventually(lambda: nothing_left(world, identifier))
    await eventually(lambda: world.volume_store.list() == [])


@pytest.mark.parametrize(
    ("command", "code", "text"),
    [
        ("nosuchcommand", 127, "executable file not found"),
        ("/etc/passwd", 126, "permission denied"),
    ],
)
async def test_the_error_of_a_command_that_cannot_run_is_reported_and_stored(
    world, command, code, text
):
    identifier = await world.create(command)
    with pytest.raises(CommandNotStarted, match=text) as failure:
        await world.starter.start(identifier)
    assert failure.value.message.startswith("failed to create task for container: ")
    state = world.state(identifier)
    assert (state.status, state.exit_code, state.pid) == ("created", code, 0)
    assert state.error == failure.value.message
    assert world.story(identifier) == ["create"]
    await world.remover.remove(identifier)
    assert nothing_left(world, identifier)


async def test_a_failed_start_of_an_auto_removed_container_removes_it(world):
    identifier = await world.create("nosuch", AutoRemove=True)
    ticket = world.waiter.register(identifier, "removed")
    with pytest.raises(CommandNotStarted):
        await world.starter.start(identifier)
    assert (await ticket.result()).exit_code == 127
    assert nothing_left(world, identifier)


async def test_a_taken_port_leaves_the_second_container_created(world):
    port = str(find_free_port())
    bindings = {"80/tcp": [PortBinding(HostIp="127.0.0.1", HostPort=port)]}
    first = await world.run("sleep", "60", PortBindings=bindings)
    assert world.registry.get(first).ports[0].host_port == int(port)
    second = await world.create("sleep", "60", PortBindings=bindings)
    with pytest.raises(SampanError, match=f"{port}.*port is already allocated"):
        await world.starter.start(second)
    assert world.state(second).status == "created"
    await world.remover.remove(first, force=True)
    await world.starter.start(second)
    assert world.registry.get(second).ports[0].host_port == int(port)


async def test_names_are_unique_and_reusable_after_removal(world):
    first = await world.create("true", name="one")
    with pytest.raises(ContainerNameTaken, match=first):
        await world.create("true", name="one")
    await world.renamer.rename("one", "two")
    again = await world.create("true", name="one")
    with pytest.raises(Conflict, match="already in use"):
        await world.renamer.rename("one", "two")
    await world.remover.remove("two")
    await world.renamer.rename(again, "two")
    assert world.registry.get("/two").id == again


async def test_a_refused_creation_leaves_nothing(world):
    missing = Mount(Type="bind", Source="/nosuch/dir", Target="/m")
    for host in (
        {"Mounts": [missing]},
        {"Memory": 1000},
        {"LogConfig": LogSettings(Type="json-file", Config={"nosuch": "1"})},
        {"Binds": ["vol:/a"], "VolumeDriver": "nosuchdriver"},
        {"Links": ["nobody:x"]},
        {"Runtime": "nosuchruntime"},
        {"SecurityOpt": ["nosuch=1"]},
    ):
        with pytest.raises((InvalidArgument, NotFound)):
            await world.create("true", **host)
    assert world.registry.list() == []
    assert list(world.paths.containers_dir.iterdir()) == []
    assert [snapshot for snapshot in world.snapshots.walk() if not snapshot.committed] == []
    assert world.volume_store.list() == []


async def test_stop_uses_the_signal_then_force(world):
    script = "trap 'echo bye; exit 5' TERM; echo up; while :; do sleep 0.05; done"
    polite = await world.run("sh", "-c", script)
    await eventually(lambda: world.log(polite) == "up\n")
    await world.stopper.stop(polite, 10)
    assert world.state(polite).exit_code == 5
    assert world.log(polite) == "up\nbye\n"
    assert world.story(polite) == ["create", "start", "kill", "die", "stop"]
    with pytest.raises(NotModified):
        await world.stopper.stop(polite)
    deaf = await world.run("sleep", "60")
    await world.stopper.stop(deaf, 0)
    assert world.state(deaf).exit_code == 137
    with pytest.raises(CannotKill, match=f"container {deaf} is not running"):
        await world.stopper.kill(deaf)


async def test_restart_keeps_auto_removed_containers(world):
    identifier = await world.run("sh", "-c", "echo up; sleep 60", AutoRemove=True)
    await eventually(lambda: world.log(identifier) == "up\n")
    before = world.state(identifier).pid
    await world.stopper.restart(identifier, 0)
    after = world.state(identifier)
    assert after.running
    assert after.pid != before
    await eventually(lambda: world.log(identifier) == "up\nup\n")
    story = world.story(identifier)
    assert story[2:] == ["kill", "kill", "die", "stop", "start", "restart"]


async def test_pause_freezes_and_a_stop_thaws(world):
    identifier = await world.run("sleep", "60")
    await world.pauser.pause(identifier)
    assert world.state(identifier).status == "paused"
    with pytest.raises(Conflict, match="already paused"):
        await world.pauser.pause(identifier)
    with pytest.raises(Conflict, match="paused container"):
        await world.starter.start(identifier)
    with pytest.raises(CannotRemove, match="must be unpaused first"):
        await world.remover.remove(identifier)
    await world.pauser.unpause(identifier)
    with pytest.raises(Conflict, match="not paused"):
        await world.pauser.unpause(identifier)
    await world.pauser.pause(identifier)
    await world.stopper.stop(identifier, 0)
    assert world.state(identifier).status == "exited"


async def test_force_removes_a_container_in_a_restart_loop(world):
    identifier = await world.run("false", restart="always")
    await eventually(lambda: world.state(identifier).restarting)
    with pytest.raises(CannotRemove, match="is restarting"):
        await world.remover.remove(identifier)
    await world.remover.remove(identifier, force=True)
    await asyncio.sleep(0.5)
    assert nothing_left(world, identifier)


async def test_volumes_are_filled_shared_and_removed(world):
    first = await world.create("true", Binds=["named:/etc", "/own"], name="donor")
    assert (world.volume_store.get("named").mountpoint / "passwd").exists()
    second = await world.run("sh", "-c", "ls /etc/passwd; touch /own/x", VolumesFrom=["donor:ro"])
    await world.ended(second)
    assert "/etc/passwd\n" in world.log(second)
    assert "Read-only file system" in world.log(second)
    anonymous = next(mount.name for mount in world.registry.get(first).mounts if mount.is_anonymous)
    await world.remover.remove(first, volumes=True)
    assert world.volume_store.find(anonymous) is not None  # the second still uses it
    await world.remover.remove(second, volumes=True)
    assert [volume.name for volume in world.volume_store.list()] == ["named"]
    world.volume_store.remove("named")


async def test_network_modes(world):
    none = await world.run("ls", "/sys/class/net", NetworkMode="none")
    host = await world.run("readlink", "/proc/self/ns/net", NetworkMode="host")
    owner = await world.run("sleep", "60", name="owner")
    shared = await world.run("readlink", "/proc/1/ns/net", NetworkMode="container:owner")
    for identifier in (none, host, shared):
        await world.ended(identifier)
    assert world.log(none) == "lo\n"
    assert world.log(host) == network_namespace("self")
    pid = world.state(owner).pid
    assert world.log(shared) == network_namespace(pid)
    assert world.registry.get(shared).config.Hostname == owner[:12]
    await world.stopper.stop(owner, 0)
    with pytest.raises(Conflict, match="non running container"):
        await world.starter.start(shared)
    missing = await world.create("true", NetworkMode="nosuchnet")
    with pytest.raises(NotFound, match="network nosuchnet not found"):
        await world.starter.start(missing)


async def test_links_provide_hostnames_and_environment_variables(world):
    config = {"Env": ["TOKEN=t"], "ExposedPorts": {"80/tcp": {}}}
    target = await world.run("sleep", "60", name="db1", config=config)
    address = world.registry.get(target).networks["bridge"].endpoint.ipv4
    user = await world.run("sh", "-c", "env; cat /etc/hosts", name="user", Links=["db1:db"])
    await world.ended(user)
    log = world.log(user)
    assert "DB_ENV_TOKEN=t\n" in log
    assert f"DB_PORT_80_TCP=tcp://{address}:80\n" in log
    assert f"{address}\tdb {target[:12]} db1\n" in log
    rows = await world.lister.list(Filters(), include_stopped=True)
    assert next(row for row in rows if row.Id == target).Names == ["/db1", "/user/db"]
    await world.stopper.stop(target, 0)
    with pytest.raises(Conflict, match="Cannot link to a non running container"):
        await world.starter.start(user)
    await world.remover.remove("/user/db", link=True)
    await world.starter.start(user)


async def test_joining_the_namespaces_of_other_containers(world):
    script = "echo x > /dev/shm/f; sleep 77"
    donor = await world.run("sh", "-c", script, IpcMode="shareable", name="donor")
    shm = world.paths.shm(donor) / "f"
    await eventually(shm.exists)
    reader = await world.run("cat", "/dev/shm/f", IpcMode="container:donor")
    watcher = await world.run("ps", PidMode="container:donor")
    await world.ended(reader)
    await world.ended(watcher)
    assert world.log(reader) == "x\n"
    assert "sleep 77" in world.log(watcher)
    await world.remover.remove(donor, force=True)
    assert not world.paths.shm(donor).exists()


async def test_a_client_attached_before_the_start_misses_no_output(world):
    identifier = await world.create("sh", "-c", "read x; echo got $x", config={"OpenStdin": True})
    early = world.hub.register(identifier, stdin=True, stdout=True, stderr=True)
    gone = world.hub.register(identifier, stdin=False, stdout=True, stderr=True)
    await gone.cancel()
    await world.starter.start(identifier)
    stream = await early.stream()
    await stream.write(b"it\n")
    output = b""
    while data := await stream.read():
        output += data
    assert output[8:] == b"got it\n"
    await stream.aclose()
    never = await world.create("true")
    waiting = world.hub.register(never, stdin=False, stdout=True, stderr=True)
    await world.remover.remove(never)
    assert await waiting.stream() is None


async def test_the_attach_stream_closes_when_the_container_exits(world):
    attacher = ContainerAttacher(**world.shared, hub=world.hub, logs=None)
    options = AttachOptions(stdout=True, stderr=True, stream=True)
    identifier = await world.create("sh", "-c", "echo x; exec >&- 2>&-; sleep 0.3; exit 3")
    for _ in range(2):
        session = await attacher.attach(identifier, options)
        await world.starter.start(identifier)
        while await session.read():
            pass
        state = world.state(identifier)
        assert (state.running, state.exit_code) == (False, 3)
        await session.aclose()
    wrong = await world.create("/nosuch")
    session = await attacher.attach(wrong, options)
    with pytest.raises(SampanError):
        await world.starter.start(wrong)
    assert await session.read() == b""
    await session.aclose()


async def test_concurrent_starts_stops_and_removals_leave_a_consistent_state(world):
    identifier = await world.create("sleep", "60")
    starts = [world.starter.start(identifier) for _ in range(3)]
    outcomes = await asyncio.gather(*starts, return_exceptions=True)
    assert sorted(type(outcome).__name__ for outcome in outcomes) == [
        "NoneType",
        *["NotModified"] * 2,
    ]
    outcomes = await asyncio.gather(
        world.stopper.stop(identifier, 0),
        world.stopper.kill(identifier),
        world.remover.remove(identifier, force=True),
        world.remover.remove(identifier, force=True),
        return_exceptions=True,
    )
    for outcome in outcomes:
        assert outcome is None or isinstance(outcome, SampanError), repr(outcome)
    with pytest.raises(NoSuchContainer):
        world.registry.get(identifier)
    await eventually(lambda: nothing_left(world, identifier))


async def test_a_client_disconnect_does_not_cancel_the_start(world):
    identifier = await world.create("sleep", "60")
    starting = asyncio.create_task(world.starter.start(identifier))
    await asyncio.sleep(0.005)
    starting.cancel()
    await asyncio.gather(starting, return_exceptions=True)
    await eventually(lambda: world.state(identifier).status == "running")


async def test_limits_that_cannot_be_stored_are_reverted(world, monkeypatch):
    identifier = await world.run("sleep", "60", PidsLimit=50)
    group = world.updater.live.get_task(identifier).spec.cgroup_path

    def refuse(*_):
        raise NoSpace("metadata")

    with monkeypatch.context() as disk, pytest.raises(NoSpace):
        disk.setattr(Documents, "put", refuse)
        await world.updater.update(identifier, UpdateRequest(PidsLimit=33))
    folder = world.updater.layout.find_directory(group, "pids")
    assert (folder / "pids.max").read_text() == "50\n"
