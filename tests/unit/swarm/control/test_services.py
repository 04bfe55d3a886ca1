import pytest

from sampan.errors import AlreadyExists, InvalidArgument, NotFound
from sampan.swarm.control.lookup import get_object
from sampan.swarm.control.rpc_errors import AmbiguousReference
from sampan.swarm.model import Service
from sampan.swarm.states import TaskState
from simulation.objects import GLOBAL, GLOBAL_JOB, job, port, spec, task
from unit.swarm.control.conftest import INVALID, refused, shown, where


def test_a_new_service_is_shown_as_dockerd_shows_it(manager):
    """The text is dockerd's own for the same request, but for ids and times."""
    manager.network("ingress", ingress=True)
    service = manager.service(Labels={"l": "1"}, ports=[{"TargetPort": 80, "PublishedPort": 81}])
    view = shown(manager.control.services.inspect("web"))
    endpoint = {"Mode": "vip", "Ports": [port(80, 81, "ingress")]}
    assert view == {
        "ID": service,
        "Version": {"Index": 3},
        "CreatedAt": "1970-01-01T00:00:03Z",
        "UpdatedAt": "1970-01-01T00:00:03Z",
        "Spec": {
            "Name": "web",
            "Labels": {"l": "1"},
            "TaskTemplate": {
                "ContainerSpec": {"Image": "nginx", "Isolation": "default"},
                "ForceUpdate": 0,
                "Runtime": "container",
            },
            "Mode": {"Replicated": {"Replicas": 1}},
            "EndpointSpec": endpoint,
        },
        "Endpoint": {"Spec": endpoint},
    }


def test_defaults_are_spelled_out_on_request(manager):
    manager.service()
    service = shown(manager.control.services.inspect("web", insert_defaults=True))["Spec"]
    policy = {
        "Parallelism": 1,
        "FailureAction": "pause",
        "Monitor": 5000000000,
        "MaxFailureRatio": 0,
        "Order": "stop-first",
    }
    assert service["UpdateConfig"] == service["RollbackConfig"] == policy
    assert service["EndpointSpec"] == {"Mode": "vip"}
    assert service["TaskTemplate"] == {
        "ContainerSpec": {
            "Image": "nginx",
            "Isolation": "default",
            "StopGracePeriod": 10000000000,
            "DNSConfig": {},
        },
        "Resources": {},
        "RestartPolicy": {"Condition": "any", "Delay": 5000000000, "MaxAttempts": 0},
        "Placement": {},
        "ForceUpdate": 0,
        "Runtime": "container",
    }


def test_a_job_gets_its_numbers_and_its_status(manager):
    manager.service(Mode={"ReplicatedJob": {}})
    view = shown(manager.control.services.inspect("web"))
    assert view["Spec"]["Mode"] == job(1, 1)
    assert view["JobStatus"]["JobIteration"] == {}
    assert "LastExecution" in view["JobStatus"]


def test_an_unnamed_service_gets_a_name_and_names_are_unique(manager):
    manager.service(name="")
    with pytest.raises(
        AlreadyExists, match="name conflicts with an existing object: service a_cook"
    ):
        manager.service(name="a_cook")


def test_a_port_belongs_to_one_service_unless_it_uses_host_mode(manager):
    manager.network("ingress", ingress=True)
    first = manager.service(ports=[port(80, 81)])
    why = f"{INVALID}port '81' is already in use by service 'web' ({first}) as an ingress port"
    with refused(why, InvalidArgument):
        manager.service(name="other", ports=[port(80, 81)])
    for name in ("one", "two"):
        manager.service(name=name, ports=[port(80, 82, "host")])


def test_networks_are_kept_by_id(manager):
    manager.network("back")
    manager.service(Networks=[{"Target": "back", "Aliases": ["w"]}])
    view = shown(manager.control.services.inspect("web"))
    assert view["Spec"]["Networks"] == [{"Target": "backid", "Aliases": ["w"]}]


def test_lookup_tries_id_then_name_then_id_prefix(manager):
    first = manager.service(name="a")
    second = manager.service(name="b")
    tables = manager.store.tables
    assert get_object(tables, Service, first).id == get_object(tables, Service, "a").id == first
    assert get_object(tables, Service, second[:20]).id == second
    with pytest.raises(NotFound, match="service nope not found"):
        get_object(tables, Service, "nope")
    manager.put(Service(id="xy1", spec=spec("c")), Service(id="xy2", spec=spec("d")))
    with pytest.raises(AmbiguousReference, match=r"service xy is ambiguous \(2 matches found\)"):
        get_object(tables, Service, "xy")


def test_filters_select_services(manager):
    manager.service(name="web", Labels={"a": "1"})
    manager.service(name="web2", Mode=GLOBAL)

    def names(**filters):
        return [service.Spec.Name for service in manager.control.services.list(where(**filters))]

    assert sorted(names()) == ["web", "web2"]
    assert names(label="a") == ["web"]
    assert names(mode="global") == ["web2"]
    assert sorted(names(name="web")) == ["web", "web2"]
    with pytest.raises(InvalidArgument, match="invalid filter 'foo'"):
        names(foo="x")


RUNNING = TaskState.RUNNING
COMPLETE = TaskState.COMPLETE
STOPPING = (RUNNING, TaskState.SHUTDOWN)


@pytest.mark.parametrize(
    ("mode", "states", "counts"),
    [
        ({"Replicated": {"Replicas": 3}}, [(RUNNING,), (TaskState.STARTING,), STOPPING], (1, 3, 0)),
        (job(), [(COMPLETE,), (COMPLETE,)], (0, 1, 1)),  # a slot is complete once
        (GLOBAL_JOB, [(COMPLETE, COMPLETE), (RUNNING, COMPLETE)], (1, 1, 1)),
    ],
)
def test_status_counts_tasks(manager, mode, states, counts):
    place = {"service_id": manager.service(Mode=mode), "job_iteration": 0}
    manager.put(*(task(f"t{number}", *state, **place) for number, state in enumerate(states)))
    (service,) = manager.control.services.list(where(), status=True)
    names = ("RunningTasks", "DesiredTasks", "CompletedTasks")
    assert shown(service)["ServiceStatus"] == dict(zip(names, counts, strict=True))
    assert "ServiceStatus" not in shown(manager.control.services.list(where())[0])
