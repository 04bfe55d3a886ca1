"""Tasks as clients see them."""

import pytest

from sampan.errors import NotFound, SampanError
from sampan.swarm.model import ContainerStatus, Network, TaskStatus
from sampan.swarm.states import TaskState
from sampan.wire.filters import Filters
from sampan.wire.services import TaskSpec
from simulation.objects import node, place, task
from unit.swarm.control.conftest import shown, where


def test_a_task_is_shown_as_dockerd_shows_it(manager):
    addresses = {"subnets": ("10.0.3.0/24",), "gateways": ("10.0.3.1",)}
    manager.put(
        Network(id="net", name="ov", attachable=True, vni=4100, labels={"q": "r"}, **addresses)
    )
    container = ContainerStatus(container_id="c", pid=7)
    status = TaskStatus(
        state=TaskState.RUNNING, timestamp_ns=1_500_000_000, message="started", container=container
    )
    manager.put(task(Runtime="container", status=status, networks=(place("net", "10.0.3.4/24"),)))
    created = {"CreatedAt": "1970-01-01T00:00:02Z", "UpdatedAt": "1970-01-01T00:00:02Z"}
    assert shown(manager.control.tasks.inspect("t1")) == {
        "ID": "t1",
        "Version": {"Index": 3},
        "CreatedAt": "1970-01-01T00:00:03Z",
        "UpdatedAt": "1970-01-01T00:00:03Z",
        "Labels": {},
        "Spec": {"ContainerSpec": {"Image": "busybox"}, "ForceUpdate": 0},
        "ServiceID": "service1",
        "Slot": 1,
        "NodeID": "node1",
        "Status": {
            "Timestamp": "1970-01-01T00:00:01.5Z",
            "State": "running",
            "Message": "started",
            "ContainerStatus": {"ContainerID": "c", "PID": 7, "ExitCode": 0},
            "PortStatus": {},
        },
        "DesiredState": "running",
        "NetworksAttachments": [
            {
                "Network": {
                    "ID": "net",
                    "Version": {"Index": 2},
                    **created,
                    "Spec": {
                        "Name": "ov",
                        "Labels": {"q": "r"},
                        "DriverConfiguration": {"Name": "overlay"},
                        "Attachable": True,
                        "Scope": "swarm",
                    },
                    "DriverState": {
                        "Name": "overlay",
                        "Options": {"com.docker.network.driver.overlay.vxlanid_list": "4100"},
                    },
                    "IPAMOptions": {
                        "Driver": {"Name": "default"},
                        "Configs": [{"Subnet": "10.0.3.0/24", "Gateway": "10.0.3.1"}],
                    },
                },
                "Addresses": ["10.0.3.4/24"],
            }
        ],
    }


def test_the_hidden_filter_keeps_tasks_of_the_current_spec(manager):
    service = manager.service()
    held = manager.web
    manager.put(
        task("old", service_id=service, spec_version=held.spec_version - 1),
        task("new", service_id=service, spec_version=held.spec_version),
        task("same", service_id=service, spec_version=0, spec=held.spec.TaskTemplate),
    )
    wanted = Filters({"service": (service,), "_up-to-date": ("true",)})
    assert [view.ID for view in manager.control.tasks.list(wanted)] == ["new", "same"]


def test_tasks_are_filtered_by_node_service_label_and_desired_state(manager):
    manager.put(node("n1"), task("t1", desired=TaskState.SHUTDOWN, node_id="n1"))
    manager.put(task("t2", service_labels={"a": "b"}, slot=2))
    manager.put(task("plain", spec=TaskSpec(Runtime="attachment")))

    def ids(**filters):
        return [view.ID for view in manager.control.tasks.list(where(**filters))]

    assert ids() == ["t1", "t2"]  # not plain containers in networks
    assert ids(node="n1") == ["t1"]
    assert ids(label="a=b") == ["t2"]
    assert ids(desired_state="shutdown") == ["t1"]
    assert ids(name="web.2") == ["t2"]
    with pytest.raises(SampanError, match="Invalid desired-state filter: 'nope'"):
        ids(desired_state="nope")
    with pytest.raises(NotFound, match="service nope not found"):
        ids(service="nope")
