import pytest

from sampan.errors import InvalidArgument, SampanError
from sampan.wire.containers import Empty, HealthConfig, MountVolumeOptions, VolumeDriverConfig
from sampan.wire.filters import Filters
from sampan.wire.services import (
    ConfigReference,
    EndpointChoice,
    FileTarget,
    Mount,
    NetworkAttachmentConfig,
    PlacementRules,
    PrivilegeSettings,
    ReplicatedMode,
    ResourceRequirements,
    SecretReference,
    ServiceContainer,
    ServiceMode,
    TaskRestart,
    TaskSpec,
    UpdatePolicy,
)
from sampan.wire.services import Limit as Limits
from unit.swarm.control.conftest import spec, task, tcp

RPC = "rpc error: code = InvalidArgument desc = "


@pytest.mark.parametrize(
    ("members", "text"),
    [
        ({"TaskTemplate": TaskSpec()}, "mismatched Runtime and *Spec fields"),
        (
            {"TaskTemplate": TaskSpec(ContainerSpec=ServiceContainer(), Runtime="x")},
            "unsupported runtime",
        ),
        (
            {"TaskTemplate": TaskSpec(ContainerSpec=ServiceContainer())},
            RPC + "ContainerSpec: image reference must be provided",
        ),
        (
            {"TaskTemplate": TaskSpec(ContainerSpec=ServiceContainer(Image="UPPER"))},
            RPC + 'ContainerSpec: "UPPER" is not a valid repository/tag',
        ),
        (
            task(Privileges=PrivilegeSettings(CredentialSpec={"File": "a.json"})),
            "credential specs are for containers of Windows: leave CredentialSpec out",
        ),
        ({"Name": "bad name"}, RPC + "name must be valid as a DNS name component"),
        ({"Name": "long" * 12 + "-"}, RPC + "name must be valid as a DNS name component"),
        (task(Mounts=[Mount(Type="x", Target="/x")]), 'invalid MountType: "x"'),
        (
            task(Healthcheck=HealthConfig(Interval=1000)),
            RPC + "ContainerSpec: Interval in HealthConfig cannot be less than 1ms",
        ),
        (
            task(Healthcheck=HealthConfig(Retries=-1)),
            RPC + "ContainerSpec: Retries in HealthConfig cannot be negative",
        ),
        (
            task(Hostname="{{.Node"),
            RPC + "expanding hostname failed: template: :1: unclosed action",
        ),
        (
            task(Mounts=[Mount(Source="{{foo}}", Target="/x")]),
            RPC + 'expanding mounts failed: template: :1: function "foo" not defined',
        ),
        (
            task(Mounts=[Mount(Target="/x"), Mount(Target="/x")]),
            RPC + "ContainerSpec: duplicate mount point: /x",
        ),
        (
            {"UpdateConfig": UpdatePolicy(FailureAction="x")},
            "unrecognized update failure action x",
        ),
        ({"UpdateConfig": UpdatePolicy(Order="x")}, "unrecognized update order x"),
        (
            {"UpdateConfig": UpdatePolicy(MaxFailureRatio=2)},
            RPC + "TaskSpec: update-maxfailureratio cannot be less than 0 or bigger than 1",
        ),
        ({"EndpointSpec": EndpointChoice(Mode="x")}, 'invalid resolution mode: "x"'),
        (
            {"EndpointSpec": EndpointChoice(Mode="dnsrr", Ports=[tcp()])},
            RPC + "EndpointSpec: port published with ingress mode can't be used with dnsrr mode",
        ),
        (
            {"EndpointSpec": EndpointChoice(Ports=[tcp(), tcp(81)])},
            RPC + "EndpointSpec: duplicate published ports provided",
        ),
        (
            task(Secrets=[SecretReference(SecretID="x", SecretName="y")]),
            RPC + "malformed secret reference, no target provided",
        ),
        (
            task(Secrets=[SecretReference(SecretID="x", SecretName="y", File=FileTarget())]),
            RPC + "secret not found: y",
        ),
        (
            task(Configs=[ConfigReference(ConfigID="x", ConfigName="y", File=FileTarget())]),
            RPC + "config not found: y",
        ),
        (
            {"Mode": ServiceMode(Replicated=ReplicatedMode(), Global={})},
            "must specify only one service mode",
        ),
        (
            {"Mode": ServiceMode(GlobalJob={}), "UpdateConfig": UpdatePolicy()},
            RPC + "Jobs may not have an update config",
        ),
        ({"Networks": [NetworkAttachmentConfig(Target="nonet")]}, "network nonet not found"),
        (
            {"Networks": [NetworkAttachmentConfig(Target="none")]},
            "could not find the corresponding predefined swarm network: network none not found",
        ),
        (
            {"EndpointSpec": EndpointChoice(Ports=[tcp()])},
            (
                "rpc error: code = FailedPrecondition desc = service needs ingress network, but "
                "no ingress network is present"
            ),
        ),
    ],
)
def test_what_cant_be_is_refused_in_dockerds_words(manager, members, text):
    with pytest.raises(SampanError) as caught:
        manager.service(**members)
    assert caught.value.message == text
    assert not manager.control.services.list(Filters())


@pytest.mark.parametrize(
    ("members", "text"),
    [
        (
            {"Resources": ResourceRequirements(Limits=Limits(NanoCPUs=1))},
            RPC + "invalid cpu value 1e-09: Must be at least 0.001",
        ),
        (
            {"Resources": ResourceRequirements(Limits=Limits(MemoryBytes=1))},
            RPC + "invalid memory value 1: Must be at least 4MiB",
        ),
        (
            {"Resources": ResourceRequirements(SwapBytes=1)},
            RPC + "memory swap provided, but no memory-limit was set",
        ),
        ({"RestartPolicy": TaskRestart(Condition="x")}, 'invalid RestartCondition: "x"'),
        (
            {"RestartPolicy": TaskRestart(Delay=-1)},
            RPC + "TaskSpec: restart-delay cannot be negative",
        ),
        (
            {"Placement": PlacementRules(Constraints=["foo"])},
            "rpc error: code = Unknown desc = constraint expected one operator from ==, !=",
        ),
    ],
)
def test_what_a_task_cant_ask_for(manager, members, text):
    template = TaskSpec(ContainerSpec=ServiceContainer(Image="busybox"), **members)
    with pytest.raises(SampanError) as caught:
        manager.service(TaskTemplate=template)
    assert caught.value.message == text


def moving(source="data", *, options=None, **parts):
    driver = VolumeDriverConfig(Options={"move": "yes", **(options or {})})
    mount = Mount(Source=source, Target="/d", VolumeOptions=MountVolumeOptions(DriverConfig=driver))
    template = TaskSpec(ContainerSpec=ServiceContainer(Image="x", Mounts=[mount]))
    return {"TaskTemplate": template, **parts}


@pytest.mark.parametrize(
    ("parts", "why"),
    [
        (moving(options={"move": "maybe"}), "yes or force, not 'maybe'"),
        (moving(""), "it needs a name"),
        (moving(options={"type": "nfs"}), "only plain local volumes do"),
        (moving("{{.Node.Hostname}}"), "must be the same on each node"),
        (moving(Mode=ServiceMode(Global=Empty())), "only those of replicated services do"),
        (moving(Mode=ServiceMode(Replicated=ReplicatedMode(Replicas=2))), "data-{{.Task.Slot}}"),
        (moving(UpdateConfig=UpdatePolicy(Order="start-first")), "two tasks write to it"),
    ],
)
def test_volumes_that_cannot_move_are_refused(manager, parts, why):
    with pytest.raises(InvalidArgument) as caught:
        manager.service(**parts)
    assert why in caught.value.message


def test_each_replica_may_have_a_moving_volume_of_its_own(manager):
    mode = ServiceMode(Replicated=ReplicatedMode(Replicas=2))
    manager.service(**moving("data-{{.Task.Slot}}", Mode=mode))


@pytest.mark.parametrize(
    ("labels", "why"),
    [
        ({"org.sampan.schedule": "@daily"}, "a schedule is for jobs"),
        ({"org.sampan.schedule": "x"}, "five fields are needed"),
        ({"org.sampan.schedule.zone": "UTC"}, "unknown label org.sampan.schedule.zone"),
        ({"org.sampan.schedule.timezone": "UTC"}, "is nothing without org.sampan.schedule"),
        ({"org.sampan.keep-source": "http"}, "target ports like 80 or 53/udp"),
        ({"org.sampan.proxy-protocol": "80"}, "unknown label org.sampan.proxy-protocol"),
        ({"org.sampan.proxy-protocol.v2": "53/udp"}, "the PROXY protocol is for TCP"),
        (
            {"org.sampan.proxy-protocol.v2": "80", "org.sampan.keep-source": "80"},
            "port 80 is told of its clients in another way already",
        ),
        ({"org.sampan.scale.max": "5", "org.sampan.scale.requests": "0"}, "must be at least 1"),
        ({"org.sampan.scale.max": "5"}, "needs org.sampan.scale.max and org.sampan.scale.cpu"),
        ({"org.sampan.scale.max": "5", "org.sampan.scale.cpu": "most"}, "isn't a number"),
        ({"org.sampan.rebalance": "often"}, "isn't a duration"),
        ({"org.sampan.rebalance": "-5s"}, "a duration above 0 is needed"),
    ],
)
def test_labels_that_mean_something_are_checked(manager, labels, why):
    with pytest.raises(InvalidArgument, match=why):
        manager.service(Labels=labels)


@pytest.mark.parametrize(
    ("own", "inner", "why"),
    [
        ({}, {"org.sampan.schedule": "@daily"}, "no effect on containers: give it to the service"),
        ({"org.sampan.cron": "@daily"}, {}, "label org.sampan.cron is unknown"),
        ({}, {"org.sampan.scale.most": "3"}, "label org.sampan.scale.most is unknown"),
        ({"org.sampan.health-on-failure": "kill"}, {}, "no effect on a service"),
    ],
)
def test_a_label_without_effect_gets_a_warning(manager, own, inner, why):
    services, wanted = manager.control.services, spec(Labels=own, **task(Labels=inner))
    [warning] = manager.do(services.create(wanted)).Warnings
    assert why in warning
    version = services.inspect("web").Version.Index
    assert manager.do(services.update("web", version, wanted)).Warnings == [warning]


@pytest.mark.parametrize(
    ("mode", "why"),
    [(ServiceMode(), "0 of its 1 tasks run"), (ServiceMode(Global={}), "its mode is global")],
)
def test_a_refused_rebalance_names_its_reason(manager, mode, why):
    with pytest.raises(InvalidArgument, match=why):
        manager.do(manager.control.services.rebalance(manager.service(Mode=mode)))
