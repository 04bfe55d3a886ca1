"""The swarm itself, logs, events."""

import pytest
from msgspec.structs import replace

from sampan.errors import SampanError
from sampan.swarm.control.events import make_client_event
from sampan.swarm.control.logs import LogRequest
from sampan.swarm.messages import TaskLogLine, TaskLogOptions
from sampan.swarm.model import NodeDescription, NodeStatus, Service
from sampan.swarm.states import NodeState
from sampan.swarm.store.interface import StoreAction, StoreEvent
from sampan.wire.stdcopy import Demultiplexer
from sampan.wire.swarm import CertificateConfig, OrchestrationConfig, SwarmSpec
from simulation.objects import node, spec, task


def test_a_swarm_update_replaces_only_the_given_fields(manager):
    clusters = manager.control.cluster
    version = manager.store.tables.cluster.version
    wanted = SwarmSpec(Orchestration=OrchestrationConfig(TaskHistoryRetentionLimit=3))
    manager.do(clusters.update(version, wanted, rotate_worker_token=True))
    ((given, asked_version, rotations),) = manager.parts.updates
    assert (given.Name, given.Orchestration) == ("default", wanted.Orchestration)
    assert (asked_version, rotations.worker_token, rotations.manager_token) == (
        version,
        True,
        False,
    )
    with pytest.raises(SampanError, match="update out of sequence"):
        manager.do(clusters.update(version + 1, SwarmSpec(CAConfig=CertificateConfig())))


def read_logs(manager, **options):
    manager.parts.lines = [TaskLogLine(task_id="t1", stream="stderr", time_ns=1, data=b"hi\n")]
    service = manager.service()
    manager.put(task(service_id=service, node_id="n"))
    request = LogRequest(TaskLogOptions(), **options)

    async def collect():
        is_raw, chunks = manager.control.logs.open_service_logs("web", request)
        assert not is_raw
        demultiplexer = Demultiplexer()
        return [pair async for chunk in chunks for pair in demultiplexer.feed(chunk)]

    return service, manager.do(collect())


def test_log_records_identify_their_source(manager):
    service, frames = read_logs(manager, details=True, timestamps=True)
    details = (
        f"com.docker.swarm.node.id=n,com.docker.swarm.service.id={service},"
        "com.docker.swarm.task.id=t1"
    )
    assert frames == [(2, f"1970-01-01T00:00:00.000000001Z {details} hi\n".encode())]


def test_unreadable_logs_are_reported_at_the_end(manager):
    manager.parts.failure = SampanError("node n didn't answer")
    _, frames = read_logs(manager)
    assert frames == [(2, b"hi\n"), (3, b"node n didn't answer\n")]


def test_service_update_events_list_the_changes():
    old, new = (Service(id="s", spec=spec(replicas=count)) for count in (1, 3))
    event = make_client_event(StoreEvent(StoreAction.UPDATED, new, old))
    assert (event.type, event.action) == ("service", "update")
    assert event.attributes == {"name": "web", "replicas.old": "1", "replicas.new": "3"}


def test_node_heartbeats_and_task_updates_emit_no_events():
    old = node(description=NodeDescription(hostname="vm"))
    ready = replace(old, status=NodeStatus(state=NodeState.READY))
    event = make_client_event(StoreEvent(StoreAction.UPDATED, ready, old))
    assert event.attributes == {"name": "vm", "state.old": "unknown", "state.new": "ready"}
    assert make_client_event(StoreEvent(StoreAction.UPDATED, old, old)) is None
    assert make_client_event(StoreEvent(StoreAction.CREATED, task(), None)) is None
