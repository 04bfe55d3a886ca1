"""What a stack's file changes of a service, said in words."""

import pytest

from sampan.wire.projects.service_differences import (
    has_same_tasks,
    list_differences,
    must_replace_tasks,
)


def service(*, container=None, replicas=1, **members):
    return {
        "Name": "a_web",
        "Labels": {},
        "TaskTemplate": {"ContainerSpec": {"Image": "nginx", **(container or {})}},
        "Mode": {"Replicated": {"Replicas": replicas}},
        **members,
    }


SPELLED_OUT = service(
    container={
        "Isolation": "default",
        "DNSConfig": {},
        "Privileges": {"CredentialSpec": None, "NoNewPrivileges": False},
        "Secrets": [{"File": {"Name": "token", "Mode": 292}, "SecretID": "s"}],
    },
    UpdateConfig={"Parallelism": 1, "FailureAction": "pause", "Monitor": 5_000_000_000},
    EndpointSpec={"Mode": "vip"},
)


def test_an_equivalent_spec_from_another_client_is_not_a_difference():
    secrets = [{"File": {"Name": "/run/secrets/token", "Mode": 292}, "SecretID": "s"}]
    short = service(container={"Secrets": secrets})
    assert list_differences(SPELLED_OUT, short) == []
    assert has_same_tasks(SPELLED_OUT, short)


@pytest.mark.parametrize(
    ("wanted", "words", "replaced"),
    [
        (service(replicas=3), ["replicas 1 -> 3"], False),
        (service(replicas=0), ["replicas 1 -> 0"], False),
        (service(container={"Image": "nginx:2"}), ["image nginx -> nginx:2"], True),
        (service(container={"Env": ["KEY=hidden"]}), ["environment"], True),
        (service(Labels={"a": "hidden"}), ["labels a"], False),
        (service(UpdateConfig={"Parallelism": 0}), ["update parallelism 1 -> 0"], False),
        (service(EndpointSpec={"Ports": [{"TargetPort": 80}]}), ["ports"], True),
    ],
)
def test_differences_are_listed(wanted, words, replaced):
    assert list_differences(service(), wanted) == words
    assert must_replace_tasks(service(), wanted) is replaced


def test_only_names_of_changed_environment_variables_are_shown():
    before, after = (service(container={"Env": ["A=1", f"B={digit}"]}) for digit in "12")
    assert list_differences(before, after) == ["environment B"]


def test_the_replica_count_of_an_autoscaled_service_is_ignored():
    labels = {"org.sampan.scale.cpu": "70%"}
    held = {"Mode": {"Replicated": {"Replicas": 5}}, "Labels": labels}
    assert not list_differences(held, {"Mode": {"Replicated": {"Replicas": 2}}, "Labels": labels})


def test_capabilities_and_the_targets_of_configs_have_two_spellings():
    def make(capability, target):
        configs = [{"File": {"Name": target}}]
        return service(container={"CapabilityAdd": [capability], "Configs": configs})

    held = make("CAP_NET_ADMIN", "site")
    assert has_same_tasks(held, make("net_admin", "/site"))
    assert not has_same_tasks(held, make("NET_ADMIN", "/run/secrets/site"))


def test_the_order_of_a_mount_s_members_is_no_difference():
    stored = [{"Source": "cache", "Target": "/var"}, {"Source": "pages", "Target": "/srv"}]
    wanted = [dict(reversed(mount.items())) for mount in stored]
    held = service(container={"Mounts": stored})
    assert has_same_tasks(held, service(container={"Mounts": wanted}))
