"""Compose keys in a task definition, and what the report says of the rest."""

import pytest

from sampan.compose.convert.ecs import convert_to_ecs
from sampan.compose.convert.ecs_container import DROP_REASONS, HANDLED_KEYS
from sampan.compose.convert.source import load_source
from sampan.compose.load.load import LoadOptions
from sampan.compose.model.model import ComposeService

from .test_kubernetes import keys_of


@pytest.fixture
def convert(tmp_path):
    def run(text):
        (tmp_path / "compose.yaml").write_text(text)
        options = LoadOptions(working_directory=tmp_path, project_name="shop")
        return convert_to_ecs(load_source(options))

    return run


def convert_single(convert, keys):
    task, report = convert(f"services: {{web: {{image: a, mem_limit: 64m, {keys}}}}}")
    return task["containerDefinitions"][0], report


def test_every_handled_and_explained_key_is_a_compose_key():
    assert set(ComposeService.__fields__) >= HANDLED_KEYS | set(DROP_REASONS)
    assert not HANDLED_KEYS & set(DROP_REASONS)


def test_conditions_and_links(convert):
    task, report = convert(
        "services:\n"
        "  job: {image: a}\n"
        "  db: {image: a, healthcheck: {test: [CMD, 'true'], interval: 1s, retries: 3}}\n"
        "  web:\n"
        "    image: a\n"
        "    depends_on:\n"
        "      db: {condition: service_healthy}\n"
        "      job: {condition: service_completed_successfully}\n"
    )
    containers = {container["name"]: container for container in task["containerDefinitions"]}
    assert containers["web"]["dependsOn"] == [
        {"containerName": "db", "condition": "HEALTHY"},
        {"containerName": "job", "condition": "SUCCESS"},
    ]
    assert containers["web"]["links"] == ["db", "job"]
    assert [containers[name]["essential"] for name in ("job", "db", "web")] == [False, True, True]
    assert containers["db"]["healthCheck"] == {
        "command": ["CMD", "true"],
        "interval": 5,
        "retries": 3,
    }
    assert ("db", "healthcheck") in keys_of(report, "changed")
    assert not report.is_lossy


def test_ports_keep_their_numbers(convert):
    web, report = convert_single(
        convert, 'ports: ["8000:80", "53/udp", "127.0.0.1:9:9", "1:1/sctp"]'
    )
    assert sorted(web["portMappings"], key=lambda mapping: mapping["containerPort"]) == [
        {"containerPort": 53, "hostPort": 0, "protocol": "udp"},
        {"containerPort": 80, "hostPort": 8000, "protocol": "tcp"},
    ]
    assert keys_of(report) == {("web", "ports.9.host_ip"), ("web", "ports.1")}


def test_names_that_are_invalid_in_ecs_remain_distinct(convert):
    task, report = convert(
        "services: {a.b: {image: a}, a-b: {image: a}, web: {image: a, depends_on: [a.b]}}"
    )
    first, second, web = task["containerDefinitions"]
    assert (first["name"], second["name"]) == ("a-b", "a-b-2")
    assert web["dependsOn"][0]["containerName"] in {"a-b", "a-b-2"}
    assert {key for _, key in keys_of(report, "changed")} >= {"name"}


def test_resources(convert):
    web, _ = convert_single(convert, "cpus: 0.5, mem_reservation: 32m, shm_size: 16m")
    assert (web["cpu"], web["memory"], web["memoryReservation"]) == (512, 64, 32)
    assert web["linuxParameters"] == {"sharedMemorySize": 16}


def test_linux_parameters(convert):
    web, report = convert_single(
        convert,
        'cap_add: [CAP_SYS_TIME], init: true, tmpfs: ["/run:size=8m,noexec"], memswap_limit: 128m, '
        'devices: ["/dev/fuse:/dev/fuse:rw"]',
    )
    fuse = {"hostPath": "/dev/fuse", "containerPath": "/dev/fuse", "permissions": ["read", "write"]}
    assert web["linuxParameters"] == {
        "capabilities": {"add": ["SYS_TIME"]},
        "devices": [fuse],
        "initProcessEnabled": True,
        "maxSwap": 64,
        "tmpfs": [{"containerPath": "/run", "size": 8, "mountOptions": ["noexec"]}],
    }
    assert not report.is_lossy


def test_an_anonymous_volume_is_named_after_its_target_path(convert):
    web, report = convert_single(convert, "volumes: [/anonymous]")
    assert (web["mountPoints"][0]["sourceVolume"], report.is_lossy) == ("web-anonymous", False)


def test_secrets_become_environment_variables_and_are_reported(convert):
    task, report = convert(
        "services: {web: {image: a, secrets: [db-password]}}\n"
        "secrets: {db-password: {external: true, name: prod/db}}"
    )
    (web,) = task["containerDefinitions"]
    assert web["secrets"] == [{"name": "DB_PASSWORD", "valueFrom": "prod/db"}]
    assert keys_of(report) == {("web", "secrets.db-password")}


@pytest.mark.parametrize(
    ("policy", "expected"),
    [("always", {"enabled": True}), ("on-failure", {"enabled": True, "ignoredExitCodes": [0]})],
)
def test_restart_policies(convert, policy, expected):
    web, _ = convert_single(convert, f"restart: {policy}")
    assert web["restartPolicy"] == expected


@pytest.mark.parametrize("keys", ["userns_mode: host", "cgroup_parent: x", "stop_signal: SIGINT"])
def test_nothing_is_lost_silently(convert, keys):
    _, report = convert_single(convert, keys)
    assert keys_of(report) == {("web", keys.partition(":")[0])}


def test_security_options_get_the_spellings_of_ecs(convert):
    given = "['no-new-privileges:true', apparmor=own, 'label=type:x', 'seccomp:unconfined']"
    container, report = convert_single(convert, f"security_opt: {given}")
    assert container["dockerSecurityOptions"] == [
        "no-new-privileges",
        "apparmor:own",
        "label:type:x",
    ]
    assert keys_of(report) == {("web", "security_opt")}


@pytest.mark.parametrize("count", [10, 11])
def test_more_containers_than_a_task_may_have_are_reported(convert, count):
    _, report = convert("services:\n" + "".join(f"  s{n}: {{image: a}}\n" for n in range(count)))
    assert (("", "services") in keys_of(report)) == (count > 10)
