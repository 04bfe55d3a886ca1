"""`service update` changes what its flags name, and nothing else."""

from types import SimpleNamespace

import pytest

from sampan.cli.serviceflags import references


@pytest.mark.parametrize("kind", ["Secret", "Config"])
def test_a_second_target_keeps_the_first(update, monkeypatch, kind):
    client = SimpleNamespace(get=lambda *_: [{"ID": "1", "Spec": {"Name": "key"}}])
    monkeypatch.setattr(
        "sampan.cli.serviceflags.update.resolve_files",
        lambda _, *args: references.resolve_files(client, *args),
    )
    held = [{f"{kind}Name": "key", "File": {"Name": name}} for name in ("a", "b")]
    task = {"ContainerSpec": {"Image": "app", f"{kind}s": held}}
    spec = update(f"--{kind.lower()}-add src=key,target=b", TaskTemplate=task)
    files = spec["TaskTemplate"]["ContainerSpec"][f"{kind}s"]
    assert [file["File"]["Name"] for file in files] == ["a", "b"]


@pytest.mark.parametrize(
    ("removed", "left"),
    [
        ("80", [2, 3, 4]),
        ("1:80", [2, 3, 4]),
        ("80/udp", [1, 3, 4]),
        ("target=80,mode=host", [1, 2, 4]),
        ("53", [1, 2, 3]),
        ("53/tcp", [1, 2, 3, 4]),
    ],
)
def test_removing_a_port_keeps_other_protocols_and_modes(create, update, removed, left):
    made = create(
        "-p published=1,target=80,source=keep -p 2:80/udp "
        "-p published=3,target=80,mode=host -p 4:53/udp"
    )
    held = {name: made[name] for name in ("Labels", "EndpointSpec")}
    spec = update(f"--publish-rm {removed}", **held)
    assert [port["PublishedPort"] for port in spec["EndpointSpec"]["Ports"]] == left
    assert ("org.sampan.keep-source" in spec["Labels"]) == (1 in left)


def test_a_log_option_keeps_the_driver_and_its_other_options(create, update):
    task = create("--log-driver local --log-opt max-size=1m")["TaskTemplate"]
    driver = update("--log-opt max-file=2", TaskTemplate=task)["TaskTemplate"]["LogDriver"]
    assert driver == {"Name": "local", "Options": {"max-size": "1m", "max-file": "2"}}


@pytest.mark.parametrize(
    ("first", "then", "member"),
    [
        ("--cap-add sys_admin", "--cap-add RESET", "CapabilityAdd"),
        ("--cap-drop chown", "--cap-drop reset", "CapabilityDrop"),
        ("--sysctl net.a=1", "--sysctl-rm net.a=1", "Sysctls"),
        ("--ulimit nofile=9", "--ulimit-rm nofile=9", "Ulimits"),
    ],
)
def test_docker_removal_syntax_is_supported(create, update, first, then, member):
    spec = update(then, TaskTemplate=create(first)["TaskTemplate"])
    assert not spec["TaskTemplate"]["ContainerSpec"][member]


@pytest.mark.parametrize(
    ("first", "then", "added", "dropped"),
    [
        ("--cap-drop all", "--cap-add all", [], []),
        ("--cap-drop sys_admin", "--cap-add sys_admin", [], []),
        ("--cap-add sys_admin", "--cap-drop sys_admin", [], []),
        ("--cap-add all --cap-add bpf", "--cap-drop bpf", ["ALL"], ["CAP_BPF"]),
        ("--cap-drop all --cap-drop kill", "--cap-add kill", ["CAP_KILL"], ["ALL"]),
        ("", "--cap-add kill --cap-drop kill", ["CAP_KILL"], []),
    ],
)
def test_opposite_capabilities_cancel(create, update, *, first, then, added, dropped):
    spec = update(then, TaskTemplate=create(first)["TaskTemplate"])
    container = spec["TaskTemplate"]["ContainerSpec"]
    assert (container["CapabilityAdd"], container["CapabilityDrop"]) == (added, dropped)


def test_empty_values_reset_health_settings_and_keep_the_log_driver(create, update):
    made = create("--health-cmd x --health-timeout 1s --health-retries 2 --log-driver local")
    flags = "--health-cmd= --health-timeout 0s --log-driver="
    task = update(flags, TaskTemplate=made["TaskTemplate"])["TaskTemplate"]
    assert task["ContainerSpec"]["Healthcheck"] == {"Retries": 2}
    assert task["LogDriver"]["Name"] == "local"


@pytest.mark.parametrize(
    ("flags", "hosts"),
    [
        ("--host-add a:::1", ["::9 a", "::2 a b", "::1 a"]),
        ("--host-rm a", ["::2 b"]),
        ("--host-rm a:::2", ["::9 a", "::2 b"]),
    ],
)
def test_hosts_keep_their_order_and_are_removed_by_name(update, flags, hosts):
    spec = update(flags, TaskTemplate={"ContainerSpec": {"Hosts": ["::9 a", "::2 a b"]}})
    assert spec["TaskTemplate"]["ContainerSpec"]["Hosts"] == hosts


def test_the_last_environment_variable_and_ulimit_of_a_name_win(create):
    spec = create("-e A=1 -e A=2 --ulimit nofile=9 --ulimit nofile=5")
    container = spec["TaskTemplate"]["ContainerSpec"]
    assert container["Env"] == ["A=2"]
    assert [limit["Hard"] for limit in container["Ulimits"]] == [5]


def test_a_job_without_replicas_completes_its_concurrent_tasks(create):
    mode = create("--mode replicated-job --max-concurrent 3")["Mode"]
    assert mode["ReplicatedJob"] == {"MaxConcurrent": 3, "TotalCompletions": 3}
