import pytest

from sampan.errors import AlreadyExists, InvalidArgument, NotFound
from sampan.swarm.control.lookup import find
from sampan.swarm.control.refusals import Ambiguous
from sampan.swarm.model import Config, Secret, Service, Task, TaskStatus
from sampan.swarm.states import TaskState
from sampan.wire.filters import Filters
from sampan.wire.services import (
    ConfigReference,
    EndpointChoice,
    FileTarget,
    NetworkAttachmentConfig,
    ReplicatedJobMode,
    ReplicatedMode,
    SecretReference,
    ServiceMode,
    TaskSpec,
)
from sampan.wire.swarm import ConfigSpec, SecretSpec
from unit.swarm.control.conftest import shown, spec, task, tcp

RPC = "rpc error: code = InvalidArgument desc = "


def test_a_new_service_is_shown_as_dockerd_shows_it(manager):
    """The text is dockerd's own for the same request, but for ids and times."""
    manager.network("ingress", ingress=True)
    service = manager.service(Labels={"l": "1"}, EndpointSpec=EndpointChoice(Ports=[tcp()]))
    view = shown(manager.control.services.inspect("web"))
    port = {"Protocol": "tcp", "TargetPort": 80, "PublishedPort": 8001, "PublishMode": "ingress"}
    endpoint = {"Mode": "vip", "Ports": [port]}
    assert view == {
        "ID": service,
        "Version": {"Index": 3},
        "CreatedAt": "1970-01-01T00:00:03Z",
        "UpdatedAt": "1970-01-01T00:00:03Z",
        "Spec": {
            "Name": "web",
            "Labels": {"l": "1"},
            "TaskTemplate": {
                "ContainerSpec": {"Image": "busybox:latest", "Isolation": "default"},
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
    found = shown(manager.control.services.inspect("web", insert_defaults=True))["Spec"]
    policy = {
        "Parallelism": 1,
        "FailureAction": "pause",
        "Monitor": 5000000000,
        "MaxFailureRatio": 0,
        "Order": "stop-first",
    }
    assert found["UpdateConfig"] == found["RollbackConfig"] == policy
    assert found["EndpointSpec"] == {"Mode": "vip"}
    assert found["TaskTemplate"] == {
        "ContainerSpec": {
            "Image": "busybox:latest",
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
    manager.service(Mode=ServiceMode(ReplicatedJob=ReplicatedJobMode()))
    view = shown(manager.control.services.inspect("web"))
    assert view["Spec"]["Mode"] == {"ReplicatedJob": {"MaxConcurrent": 1, "TotalCompletions": 1}}
    assert view["JobStatus"]["JobIteration"] == {}
    assert "LastExecution" in view["JobStatus"]


def test_a_service_without_name_gets_one(manager):
    manager.service(Name="")
    assert manager.control.services.inspect("brisk_cook")


def test_a_name_is_given_once(manager):
    manager.service()
    with pytest.raises(AlreadyExists, match="name conflicts with an existing object: service web"):
        manager.service()


def test_a_port_belongs_to_one_service(manager):
    manager.network("ingress", ingress=True)
    endpoint = EndpointChoice(Ports=[tcp()])
    first = manager.service(EndpointSpec=endpoint)
    with pytest.raises(InvalidArgument) as caught:
        manager.service(name="other", EndpointSpec=endpoint)
    assert caught.value.message == (
        f"{RPC}port '8001' is already in use by service 'web' ({first}) as an ingress port"
    )


def test_two_services_may_have_a_host_port(manager):
    endpoint = EndpointChoice(Ports=[tcp(PublishMode="host")])
    manager.service(EndpointSpec=endpoint)
    manager.service(name="other", EndpointSpec=endpoint)


def test_networks_are_kept_by_id(manager):
    manager.network("back")
    manager.service(Networks=[NetworkAttachmentConfig(Target="back", Aliases=["w"])])
    view = shown(manager.control.services.inspect("web"))
    assert view["Spec"]["Networks"] == [{"Target": "backid", "Aliases": ["w"]}]


def test_lookup_takes_id_then_name_then_the_beginning_of_an_id(manager):
    first, second = manager.service(name="a"), manager.service(name="b")
    tables = manager.store.tables
    assert find(tables, Service, first).id == find(tables, Service, "a").id == first
    assert find(tables, Service, second[:20]).id == second
    with pytest.raises(NotFound, match="service nope not found"):
        find(tables, Service, "nope")
    manager.put(
        Service(id="xy1", spec=spec(name="c")),
        Service(id="xy2", spec=spec(name="d")),
    )
    with pytest.raises(Ambiguous, match=r"service xy is ambiguous \(2 matches found\)"):
        find(tables, Service, "xy")


def test_filters_choose(manager):
    manager.service(name="web", Labels={"a": "1"})
    manager.service(name="web2", Mode=ServiceMode(Global={}))

    def names(**filters):
        values = {key: (value,) for key, value in filters.items()}
        return [each.Spec.Name for each in manager.control.services.list(Filters(values))]

    assert sorted(names()) == ["web", "web2"]
    assert names(label="a") == ["web"]
    assert names(mode="global") == ["web2"]
    assert sorted(names(name="web")) == ["web", "web2"]
    with pytest.raises(InvalidArgument, match="invalid filter 'foo'"):
        names(foo="x")


def test_status_counts_tasks(manager):
    service = manager.service(Mode=ServiceMode(Replicated=ReplicatedMode(Replicas=3)))

    def task(name, state, desired=TaskState.RUNNING):
        status = TaskStatus(state=state)
        return Task(
            id=name, spec=TaskSpec(), service_id=service, status=status, desired_state=desired
        )

    manager.put(
        task("t1", TaskState.RUNNING),
        task("t2", TaskState.STARTING),
        task("t3", TaskState.RUNNING, TaskState.SHUTDOWN),
    )
    (found,) = manager.control.services.list(Filters(), status=True)
    assert shown(found)["ServiceStatus"] == {
        "RunningTasks": 1,
        "DesiredTasks": 3,
        "CompletedTasks": 0,
    }
    assert "ServiceStatus" not in shown(manager.control.services.list(Filters())[0])


def test_a_job_s_slot_is_complete_once(manager):
    job = ReplicatedJobMode(MaxConcurrent=1, TotalCompletions=1)
    service = manager.service(Mode=ServiceMode(ReplicatedJob=job))
    status = TaskStatus(state=TaskState.COMPLETE)
    for name in ("lost", "successor"):
        place = {"service_id": service, "slot": 1, "job_iteration": 0}
        manager.put(Task(id=name, spec=TaskSpec(), status=status, **place))
    (found,) = manager.control.services.list(Filters(), status=True)
    assert found.ServiceStatus.CompletedTasks == 1


def test_a_global_job_wants_the_tasks_that_are_not_complete(manager):
    service = manager.service(Mode=ServiceMode(GlobalJob={}))
    for name, state in (("t1", TaskState.COMPLETE), ("t2", TaskState.RUNNING)):
        of_job = {"service_id": service, "job_iteration": 0, "desired_state": TaskState.COMPLETE}
        manager.put(Task(id=name, spec=TaskSpec(), status=TaskStatus(state=state), **of_job))
    (found,) = manager.control.services.list(Filters(), status=True)
    assert shown(found)["ServiceStatus"] == {
        "RunningTasks": 1,
        "DesiredTasks": 1,
        "CompletedTasks": 1,
    }


def test_a_used_secret_or_config_stays(manager):
    manager.put(
        Secret(id="s", spec=SecretSpec(Name="s1", Data="aGk=")),
        Config(id="c1", spec=ConfigSpec(Name="c1", Data="aGk=")),
    )
    manager.service(
        **task(
            Secrets=[SecretReference(SecretID="s", SecretName="s1", File=FileTarget(Name="s1"))],
            Configs=[ConfigReference(ConfigID="c1", ConfigName="c1", File=FileTarget(Name="/c"))],
        )
    )
    for noun, name in (("secret", "s1"), ("config", "c1")):
        with pytest.raises(InvalidArgument) as caught:
            manager.do(getattr(manager.control, f"{noun}s").remove(name))
        assert caught.value.message == (
            f"{RPC}{noun} '{name}' is in use by the following service: web"
        )
    manager.do(manager.control.services.remove("web"))
    manager.do(manager.control.secrets.remove("s1"))
    manager.do(manager.control.configs.remove("c1"))
