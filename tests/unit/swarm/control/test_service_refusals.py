import pytest

from sampan.errors import InvalidArgument
from sampan.wire.filters import Filters
from simulation.objects import GLOBAL, GLOBAL_JOB, moving, port, spec
from unit.swarm.control.conftest import INVALID, PRECONDITION, refused

CONTAINER = f"{INVALID}ContainerSpec: "
ENDPOINT = f"{INVALID}EndpointSpec: "
REFUSALS = {
    "mismatched Runtime and *Spec fields": {"TaskTemplate": {}},
    "unsupported runtime": {"Runtime": "x"},
    f"{CONTAINER}image reference must be provided": {"image": ""},
    f'{CONTAINER}"UPPER" is not a valid repository/tag': {"image": "UPPER"},
    "credential specs are only for Windows containers: omit CredentialSpec": {
        "Privileges": {"CredentialSpec": {"File": "a.json"}}
    },
    'invalid MountType: "x"': {"Mounts": [{"Type": "x", "Target": "/x"}]},
    f"{CONTAINER}Interval in HealthConfig cannot be less than 1ms": {
        "Healthcheck": {"Interval": 9}
    },
    f"{CONTAINER}Retries in HealthConfig cannot be negative": {"Healthcheck": {"Retries": -1}},
    f"{INVALID}expanding hostname failed: template: :1: unclosed action": {"Hostname": "{{.Node"},
    f'{INVALID}expanding mounts failed: template: :1: function "foo" not defined': {
        "Mounts": [{"Source": "{{foo}}", "Target": "/x"}]
    },
    f"{CONTAINER}duplicate mount point: /x": {"Mounts": [{"Target": "/x"}] * 2},
    "unrecognized update failure action x": {"UpdateConfig": {"FailureAction": "x"}},
    "unrecognized update order x": {"UpdateConfig": {"Order": "x"}},
    f"{INVALID}TaskSpec: update-maxfailureratio cannot be less than 0 or bigger than 1": {
        "UpdateConfig": {"MaxFailureRatio": 2}
    },
    'invalid resolution mode: "x"': {"EndpointSpec": {"Mode": "x"}},
    f"{ENDPOINT}port published with ingress mode can't be used with dnsrr mode": {
        "EndpointSpec": {"Mode": "dnsrr", "Ports": [port(80, 80)]}
    },
    f"{ENDPOINT}duplicate published ports provided": {"ports": [port(80, 80), port(81, 80)]},
    f"{INVALID}malformed secret reference, no target provided": {
        "Secrets": [{"SecretID": "x", "SecretName": "y"}]
    },
    f"{INVALID}secret not found: y": {
        "Secrets": [{"SecretID": "x", "SecretName": "y", "File": {}}]
    },
    f"{INVALID}config not found: y": {
        "Configs": [{"ConfigID": "x", "ConfigName": "y", "File": {}}]
    },
    "must specify only one service mode": {"Mode": {"Replicated": {}, **GLOBAL}},
    f"{INVALID}Jobs may not have an update config": {"Mode": GLOBAL_JOB, "UpdateConfig": {}},
    "network nonet not found": {"Networks": [{"Target": "nonet"}]},
    "could not find the corresponding predefined swarm network: network none not found": {
        "Networks": [{"Target": "none"}]
    },
    f"{PRECONDITION}service needs ingress network, but no ingress network is present": {
        "ports": [port(80, 80)]
    },
    f"{INVALID}invalid cpu value 1e-09: Must be at least 0.001": {
        "Resources": {"Limits": {"NanoCPUs": 1}}
    },
    f"{INVALID}invalid memory value 1: Must be at least 4MiB": {
        "Resources": {"Limits": {"MemoryBytes": 1}}
    },
    f"{INVALID}memory swap provided, but no memory-limit was set": {"Resources": {"SwapBytes": 1}},
    'invalid RestartCondition: "x"': {"RestartPolicy": {"Condition": "x"}},
    f"{INVALID}TaskSpec: restart-delay cannot be negative": {"RestartPolicy": {"Delay": -1}},
    "rpc error: code = Unknown desc = constraint expected one operator from ==, !=": {
        "Placement": {"Constraints": ["foo"]}
    },
}
TWO = {"Replicated": {"Replicas": 2}}


@pytest.mark.parametrize("text", REFUSALS)
def test_invalid_specs_are_refused_with_dockerd_messages(manager, text):
    with refused(text):
        manager.service(**REFUSALS[text])
    assert not manager.control.services.list(Filters())


@pytest.mark.parametrize("name", ["bad name", "long" * 12 + "-"])
def test_a_name_must_be_a_valid_dns_name(manager, name):
    with refused(f"{INVALID}name must be valid as a DNS name component"):
        manager.service(name=name)


@pytest.mark.parametrize(
    ("mounts", "parts", "why"),
    [
        (moving(move="maybe"), {}, "yes or force, not 'maybe'"),
        (moving(""), {}, "it needs a name"),
        (moving(type="nfs"), {}, "only plain local volumes can move"),
        (moving("{{.Node.Hostname}}"), {}, "must be the same on each node"),
        (moving("data"), {"Mode": GLOBAL}, "only volumes of replicated services can move"),
        (moving("data"), {"Mode": TWO}, "data-{{.Task.Slot}}"),
        (moving("data"), {"UpdateConfig": {"Order": "start-first"}}, "two tasks write to it"),
    ],
)
def test_volumes_that_cannot_move_are_refused(manager, mounts, parts, why):
    with pytest.raises(InvalidArgument, match=why):
        manager.service(Mounts=mounts, **parts)
    manager.service(Mounts=moving(), Mode=TWO)  # each replica has one of its own


@pytest.mark.parametrize(
    ("labels", "why"),
    [
        ({"org.sampan.schedule": "@daily"}, "a schedule requires mode"),
        ({"org.sampan.schedule": "x"}, "five fields are needed"),
        ({"org.sampan.schedule.zone": "UTC"}, "unknown label org.sampan.schedule.zone"),
        ({"org.sampan.schedule.timezone": "UTC"}, "requires org.sampan.schedule"),
        ({"org.sampan.keep-source": "http"}, "target ports like 80 or 53/udp"),
        ({"org.sampan.proxy-protocol": "80"}, "unknown label org.sampan.proxy-protocol"),
        ({"org.sampan.proxy-protocol.v2": "53/udp"}, "the PROXY protocol requires TCP"),
        (
            {"org.sampan.proxy-protocol.v2": "80", "org.sampan.keep-source": "80"},
            "port 80 already gets client addresses by another method",
        ),
        ({"org.sampan.scale.max": "5", "org.sampan.scale.requests": "0"}, "must be at least 1"),
        ({"org.sampan.scale.max": "5"}, "needs org.sampan.scale.max and org.sampan.scale.cpu"),
        ({"org.sampan.scale.max": "5", "org.sampan.scale.cpu": "most"}, "isn't a number"),
        ({"org.sampan.rebalance": "often"}, "isn't a duration"),
        ({"org.sampan.rebalance": "-5s"}, "the duration must be greater than 0"),
    ],
)
def test_recognized_labels_are_validated(manager, labels, why):
    with pytest.raises(InvalidArgument, match=why):
        manager.service(Labels=labels)


@pytest.mark.parametrize(
    ("own", "inner", "why"),
    [
        ({}, {"org.sampan.schedule": "@daily"}, "service's container: set it on a service"),
        ({"org.sampan.cron": "@daily"}, {}, "label org.sampan.cron is unknown"),
        ({}, {"org.sampan.scale.most": "3"}, "label org.sampan.scale.most is unknown"),
        ({"org.sampan.health-on-failure": "kill"}, {}, "no effect on a service"),
    ],
)
def test_a_label_without_effect_gets_a_warning(manager, own, inner, why):
    parts = {"Labels": own, "ContainerSpec": {"Image": "x", "Labels": inner}}
    [warning] = manager.do(manager.control.services.create(spec(**parts))).Warnings
    assert why in warning
    assert manager.update(**parts).Warnings == [warning]


@pytest.mark.parametrize(
    ("mode", "why"), [({}, "0 of its 1 tasks are running"), (GLOBAL, "mode is global")]
)
def test_a_refused_rebalance_names_its_reason(manager, mode, why):
    with pytest.raises(InvalidArgument, match=why):
        manager.do(manager.control.services.rebalance(manager.service(Mode=mode)))
