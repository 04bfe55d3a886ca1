"""A service as a create request's body, as Docker Compose 2.40 sends it."""

from pathlib import Path

import pytest

from sampan.compose.apply.oneoff import OneOffOptions, apply_run_options, make_oneoff_body
from sampan.compose.apply.references import hash_resolved_service, resolve_references
from sampan.compose.apply.translate import CreateInputs, UnsupportedServiceKey, make_create_body
from sampan.compose.load.load import LoadOptions, load_project
from sampan.errors import NotFound, Unsupported
from sampan.lib.records import replace

AROUND = CreateInputs(name="p-web-1", config_hash="h", image="sha256:1")
NO_RESTART = {"Name": "", "MaximumRetryCount": 0}
REST = """
name: p
networks: {back: }
volumes: {named: }
secrets: {s: {file: s.txt}, e: {external: true}}
configs: {c: {file: c.txt}, i: {content: x}}
"""


def load(keys):
    """Return a project and its service `web`, which has these keys."""
    text = f"services: {{web: {{image: busybox, {keys}}}}}{REST}"
    options = LoadOptions(files=["-"], stdin=text, working_directory=Path("/w"))
    project = load_project(replace(options, check_consistency=False))
    return project, project.services["web"]


def body_of(keys="", **around):
    return make_create_body(*load(keys), replace(AROUND, **around))


def host_of(keys, **around):
    return body_of(keys, **around)["HostConfig"]


def test_labels_are_those_of_docker_compose():
    keys = "labels: {my: label}, depends_on: {db: {condition: service_healthy, restart: true}}"
    assert body_of(keys)["Labels"] == {
        "my": "label",
        "com.docker.compose.project": "p",
        "com.docker.compose.service": "web",
        "com.docker.compose.version": "2.40.3",
        "com.docker.compose.project.working_dir": "/w",
        "com.docker.compose.project.config_files": "-",
        "com.docker.compose.oneoff": "False",
        "com.docker.compose.container-number": "1",
        "com.docker.compose.config-hash": "h",
        "com.docker.compose.image": "sha256:1",
        "com.docker.compose.depends_on": "db:service_healthy:true",
    }
    assert body_of(replaces="web-1")["Labels"]["com.docker.compose.replace"] == "web-1"


@pytest.mark.parametrize(
    ("keys", "member", "value"),
    [
        ("", "Cmd", None),
        ("command: []", "Cmd", []),
        ("entrypoint: sh -c", "Entrypoint", ["sh", "-c"]),
        ("environment: {A: b, E: '', N: }", "Env", ["A=b", "E=", "N"]),
        ("stop_grace_period: 90s", "StopTimeout", 90),
        ("healthcheck: {disable: true}", "Healthcheck", {"Test": ["NONE"]}),
        (
            "healthcheck: {test: [CMD, 'true'], interval: 5ns, retries: 2}",
            "Healthcheck",
            {"Test": ["CMD", "true"], "Interval": 5, "Retries": 2},
        ),
        ("volumes: [named:/a, '/h:/b:ro,z']", "Binds", ["p_named:/a:rw", "/h:/b:ro,z"]),
        ("network_mode: host", "NetworkMode", "host"),
        ("network_mode: host", "NetworkingConfig", {"EndpointsConfig": {}}),
        ("restart: on-failure:3", "RestartPolicy", {"Name": "on-failure", "MaximumRetryCount": 3}),
        ("restart: unless-stopped", "RestartPolicy", NO_RESTART | {"Name": "unless-stopped"}),
        ("", "RestartPolicy", NO_RESTART),
        ("ulimits: {nofile: 5}", "Ulimits", [{"Name": "nofile", "Soft": 5, "Hard": 5}]),
        ("ulimits: {as: {soft: 1, hard: 2}}", "Ulimits", [{"Name": "as", "Soft": 1, "Hard": 2}]),
    ],
)
def test_compose_keys_become_api_fields(keys, member, value):
    body = body_of(keys)
    assert (body | body["HostConfig"])[member] == value


def test_ports_bind_and_expose():
    body = body_of("ports: [8080:80, 127.0.0.1:8081:80, 53/udp], expose: [99]")
    assert sorted(body["ExposedPorts"]) == ["53/udp", "80/tcp", "99"]
    assert body["HostConfig"]["PortBindings"] == {
        "80/tcp": [{"HostIp": "", "HostPort": "8080"}, {"HostIp": "127.0.0.1", "HostPort": "8081"}],
        "53/udp": [{"HostIp": "", "HostPort": ""}],
    }


@pytest.mark.parametrize(
    ("kind", "keys", "source", "options"),
    [
        ("bind", "source: /h, bind: {}", "/h", {"CreateMountpoint": False}),
        ("volume", "source: named, volume: {nocopy: true}", "p_named", {"NoCopy": True}),
        ("volume", "source: named, volume: {subpath: d}", "p_named", {"Subpath": "d"}),
        ("volume", "", None, {}),
        ("tmpfs", "tmpfs: {size: 5, mode: 448}", None, {"SizeBytes": 5, "Mode": 448}),
        ("image", "source: busybox", "busybox", {"Subpath": ""}),
    ],
)
def test_the_long_mount_form(kind, keys, source, options):
    (mount,) = host_of(f"volumes: [{{type: {kind}, target: /b, {keys}}}]")["Mounts"]
    assert (mount["Type"], mount.get("Source"), mount["Target"]) == (kind, source, "/b")
    assert mount[f"{kind.title()}Options"] == options


def test_anonymous_volumes_are_carried_over():
    old = [
        {"Type": "volume", "Source": name, "Target": f"/{name}"} for name in ("img", "anon", "gone")
    ]
    host = host_of("volumes: [/anon]", image_volumes=frozenset({"/img"}), inherited=old)
    assert host["Mounts"] == old[:2]


def test_files_of_secrets_and_configs_are_bound_read_only():
    keys = "secrets: [s, {source: s, target: /abs}], configs: [{source: c, target: /etc/c}, i]"
    assert [(m["Source"], m["Target"], m["ReadOnly"]) for m in host_of(keys)["Mounts"]] == [
        ("/w/s.txt", "/run/secrets/s", True),
        ("/w/s.txt", "/abs", True),
        ("/w/c.txt", "/etc/c", True),
    ]
    with pytest.raises(Unsupported, match="unsupported external secret"):
        body_of("secrets: [e]")


def test_networks_by_priority_with_aliases_and_links():
    back = "{aliases: [api], ipv4_address: 10.0.0.9, priority: 10, gw_priority: 3}"
    keys = f"networks: {{default: , back: {back}}}, mac_address: '02:00:00:00:00:01'"
    body = body_of(f"{keys}, links: [db:store]", links={"db": ["p-db-1"]})
    points = body["NetworkingConfig"]["EndpointsConfig"]
    assert body["HostConfig"]["NetworkMode"] == "p_back"
    assert points["p_back"]["Aliases"] == ["p-web-1", "web", "api"]
    assert points["p_back"]["IPAMConfig"] == {"IPv4Address": "10.0.0.9"}
    assert points["p_back"]["MacAddress"] == "02:00:00:00:00:01"
    assert points["p_back"]["GwPriority"] == 3
    links = ["p-db-1:store", "p-db-1:db-1", "p-db-1:p-db-1"]
    assert body["HostConfig"]["Links"] == points["p_default"]["Links"] == links


def test_limits_of_deploy_win():
    resources = "{limits: {cpus: 0.5, memory: '64', pids: 7}, reservations: {memory: '32'}}"
    deploy = (
        f"{{resources: {resources}, restart_policy: {{condition: on-failure, max_attempts: 3}}}}"
    )
    host = host_of(f"deploy: {deploy}, restart: always, mem_limit: 1")
    assert (host["NanoCpus"], host["Memory"], host["PidsLimit"]) == (500_000_000, 64, 7)
    assert host["MemoryReservation"] == 32
    assert host["RestartPolicy"] == {"Name": "on-failure", "MaximumRetryCount": 3}


def test_devices_are_paths_or_requests():
    host = host_of("devices: [/dev/null:/dev/x:rw, v.com/c=all], gpus: [{capabilities: [video]}]")
    assert [device["PathOnHost"] for device in host["Devices"]] == ["/dev/null"]
    named, gpus = host["DeviceRequests"]
    assert named == {"Driver": "cdi", "DeviceIDs": ["v.com/c=all"]}
    assert (gpus["Count"], gpus["Capabilities"]) == (-1, [["video", "gpu"]])


@pytest.mark.parametrize(
    "keys", ["provider: {type: x}", "pre_start: [{per_replica: true}]", "use_api_socket: true"]
)
def test_unsupported_keys_are_refused_by_name(keys):
    key = keys.partition(":")[0]
    with pytest.raises(UnsupportedServiceKey, match=rf'service "web": {key}\S* is not supported'):
        body_of(keys)


def test_references_are_resolved_before_hashing():
    _, service = load("network_mode: service:main, volumes_from: [main:ro]")
    known = resolve_references(service, {"main": ["abc"]})
    assert (known.network_mode, known.volumes_from) == ("container:abc", ("abc:ro",))
    without_mode = replace(known, volumes_from=("abc",))
    assert hash_resolved_service(known) == hash_resolved_service(without_mode)
    with pytest.raises(NotFound, match="network namespace with service main: container missing"):
        resolve_references(service, {})


def test_a_one_off_container_has_its_own_command_and_no_ports():
    project, service = load(
        "restart: always, container_name: box, command: serve, ports: [80:80], volumes: [named:/v]"
    )
    choices = OneOffOptions(
        command=["env"], environment={"Z": "9"}, volumes=["./x:/v:ro"], ports=["81:81"], remove=True
    )
    around = CreateInputs(slug="a" * 64, name="p-web-run-aaaaaaaaaaaa", aliases=False)
    body = make_oneoff_body(project, apply_run_options(service, choices, "/w"), choices, around)
    host = body["HostConfig"]
    assert (body["Cmd"], body["Env"], body["StdinOnce"]) == (["env"], ["Z=9"], True)
    assert (host["AutoRemove"], host["RestartPolicy"]["Name"]) == (True, "no")
    assert list(host["PortBindings"]) == ["81/tcp"]
    assert host["Binds"] == ["/w/x:/v:ro"]
    assert body["Labels"]["com.docker.compose.oneoff"] == "True"
    assert "com.docker.compose.container-number" not in body["Labels"]
    points = body["NetworkingConfig"]["EndpointsConfig"]
    assert points["p_default"]["Aliases"] == ["p-web-run-aaaaaaaaaaaa"]


def test_an_entrypoint_from_the_command_line_drops_the_command():
    changed = apply_run_options(
        load("command: serve")[1], OneOffOptions(entrypoint="sh -c 'a b'"), "/w"
    )
    assert (changed.entrypoint, changed.command) == (("sh", "-c", "a b"), ())
