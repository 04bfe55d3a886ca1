"""The swarm itself, logs, events."""

import asyncio

import pytest

from sampan.errors import SampanError
from sampan.swarm.control.events import make_client_event
from sampan.swarm.control.logs import LogRequest
from sampan.swarm.messages import TaskLogLine, TaskLogOptions
from sampan.swarm.model import Cluster, Node, NodeDescription, NodeStatus, Service, Task
from sampan.swarm.states import NodeState
from sampan.swarm.store.interface import StoreAction, StoreEvent, Update
from sampan.wire.services import ReplicatedMode, ServiceContainer, ServiceMode, TaskSpec
from sampan.wire.stdcopy import Demultiplexer
from sampan.wire.swarm import CertificateConfig, NodeSpec, OrchestrationConfig, SwarmSpec
from unit.swarm.control.conftest import spec


def make_task(manager, name="t1", **more):
    manager.put(Task(**{"id": name, "spec": TaskSpec(ContainerSpec=ServiceContainer()), **more}))


def test_an_update_of_the_swarm_replaces_only_what_it_says(manager):
    clusters = manager.control.cluster
    version = manager.store.tables.all(Cluster)[0].version
    wanted = SwarmSpec(Orchestration=OrchestrationConfig(TaskHistoryRetentionLimit=3))
    manager.do(clusters.update(version, wanted, rotate_worker_token=True))
    ((given, asked_version, rotations),) = manager.settings.asked
    assert given.Name == "default"
    assert given.Orchestration.TaskHistoryRetentionLimit == 3
    assert asked_version == version
    assert rotations.worker_token
    assert not rotations.manager_token
    with pytest.raises(SampanError, match="update out of sequence"):
        manager.do(clusters.update(version + 1, SwarmSpec(CAConfig=CertificateConfig())))


def read_logs(manager, **options):
    manager.logs.lines = [TaskLogLine(task_id="t1", stream="stderr", time_ns=1, data=b"hi\n")]
    service = manager.service()
    make_task(manager, service_id=service, node_id="n")
    request = LogRequest(TaskLogOptions(), **options)

    async def collect():
        is_raw, chunks = manager.control.logs.of_service("web", request)
        assert not is_raw
        demultiplexer = Demultiplexer()
        return [pair async for chunk in chunks for pair in demultiplexer.feed(chunk)]

    return service, asyncio.run(collect())


def test_log_records_say_whose_they_are(manager):
    service, frames = read_logs(manager, details=True, timestamps=True)
    details = (
        f"com.docker.swarm.node.id=n,com.docker.swarm.service.id={service},"
        "com.docker.swarm.task.id=t1"
    )
    assert frames == [(2, f"1970-01-01T00:00:00.000000001Z {details} hi\n".encode())]


def test_what_cant_be_read_is_told_at_the_end(manager):
    manager.logs.failure = SampanError("node n didn't answer")
    _, frames = read_logs(manager)
    assert frames == [(2, b"hi\n"), (3, b"node n didn't answer\n")]


def test_updates_of_services_say_what_changed():
    old = Service(id="s", spec=spec(Mode=ServiceMode(Replicated=ReplicatedMode(Replicas=1))))
    new = Service(id="s", spec=spec(Mode=ServiceMode(Replicated=ReplicatedMode(Replicas=3))))
    found = make_client_event(StoreEvent(StoreAction.UPDATED, new, old))
    assert (found.type, found.action) == ("service", "update")
    assert found.attributes == {"name": "web", "replicas.old": "1", "replicas.new": "3"}


def test_beats_of_nodes_and_tasks_are_no_events():
    node = Node(id="n", spec=NodeSpec(), description=NodeDescription(hostname="vm"))
    assert make_client_event(StoreEvent(StoreAction.UPDATED, node, node)) is None
    ready = Node(
        id="n",
        spec=NodeSpec(),
        description=node.description,
        status=NodeStatus(state=NodeState.READY),
    )
    assert make_client_event(StoreEvent(StoreAction.UPDATED, ready, node)).attributes == {
        "name": "vm",
        "state.old": "unknown",
        "state.new": "ready",
    }
    assert (
        make_client_event(StoreEvent(StoreAction.CREATED, Task(id="t", spec=TaskSpec()), None))
        is None
    )


def test_a_nodes_state_makes_no_client_stale(manager):
    manager.node("n1")
    seen = manager.store.tables.find(Node, "n1")
    manager.do(manager.store.apply(Update(seen)))  # as the dispatcher does
    spec = NodeSpec(Role="worker", Availability="drain")
    manager.do(manager.control.nodes.update("n1", seen.version, spec))
    with pytest.raises(SampanError, match="update out of sequence"):
        manager.do(manager.control.nodes.update("n1", seen.version, spec))
