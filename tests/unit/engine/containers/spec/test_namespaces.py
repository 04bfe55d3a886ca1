from pathlib import Path
from types import SimpleNamespace

import pytest

from sampan.engine.containers.paths import ContainerPaths
from sampan.engine.containers.record import RunState
from sampan.engine.containers.spec.namespaces import NamespaceJoinError, NamespaceResolver
from sampan.wire.containers import HostSettings
from unit.engine.containers.samples import container

OFF = container("off")
PRIVATE = container("private", state=RunState(pid=5), host=HostSettings(IpcMode="private"))
SHARED = container("shared", state=RunState(pid=6), host=HostSettings(IpcMode="shareable"))
SHARER = container("sharer", state=RunState(pid=7), host=HostSettings(IpcMode="container:shared"))
BY_NAME = {record.name: record for record in (OFF, PRIVATE, SHARED, SHARER)}


def resolved(**host):
    paths = ContainerPaths(Path("/data"), Path("/exec"))
    namespaces = NamespaceResolver(registry=SimpleNamespace(find=BY_NAME.get), paths=paths)
    return namespaces.resolve(container(host=HostSettings(**host)), "")


def test_another_containers_namespaces_are_joined_by_its_process():
    namespaces = resolved(PidMode="container:private", IpcMode="container:shared")
    assert (namespaces.spec.pid, namespaces.spec.ipc) == ("/proc/5/ns/pid", "/proc/6/ns/ipc")
    assert namespaces.shm_path == f"/exec/shm/{SHARED.id}"


def test_ipc_that_is_shared_already_may_be_shared_again():
    assert resolved(IpcMode="container:sharer") == resolved(IpcMode="container:shared")


@pytest.mark.parametrize(
    ("host", "text"),
    [
        ({"PidMode": "container:off"}, f"join PID namespace: container {OFF.id} is not running"),
        ({"IpcMode": "container:off"}, f"join IPC namespace: container {OFF.id} is not running"),
        ({"PidMode": "container:gone"}, "join PID namespace: No such container: gone"),
        ({"IpcMode": "container:private"}, f"container {PRIVATE.id}: non-shareable IPC"),
    ],
    ids=["pid-stopped", "ipc-stopped", "pid-missing", "ipc-private"],
)
def test_unjoinable_namespaces_are_reported_with_docker_messages(host, text):
    with pytest.raises(NamespaceJoinError, match=text):
        resolved(**host)
