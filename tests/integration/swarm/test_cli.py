"""A swarm of one node, driven by our command line and by Docker's."""

import json
import re

import pytest

from integration.harness import BUSYBOX, running_engine
from integration.swarm.faults import QUICK, SLEEP, until
from sampan.swarm.node.identity import PEER_PORT_OFFSET
from support.ports import find_free_port

MONITORS = ("--update-monitor", "200ms", "--rollback-monitor", "200ms")
STACK = """
services:
  web:
    image: busybox:latest
    command: ["sh", "-c", "cat /run/secrets/token /settings; sleep 1000"]
    init: true
    secrets: [token]
    configs: [{source: settings, target: /settings}]
secrets: {token: {file: ./token}}
configs: {settings: {file: ./token}}
"""


@pytest.fixture(scope="module")
def swarm():
    with running_engine() as engine:
        where = (
            "--advertise-addr",
            "127.0.0.1",
            "--listen-addr",
            f"127.0.0.1:{find_free_port(PEER_PORT_OFFSET)}",
        )
        out = engine.sampan("swarm", "init", *where, "--data-path-port", "47891").stdout
        assert re.search(r"sampan swarm join --token SWMTKN-1-\w{50}-\w{25} 127\.0\.0\.1:\d+", out)
        yield engine
        engine.sampan("swarm", "leave", "--force")


@pytest.fixture
def service(swarm):
    yield (
        lambda name, *words: (
            swarm.sampan("service", "create", "--name", name, *QUICK, *words).stdout
        )
    )
    swarm.sampan("service", "rm", *(service["ID"] for service in swarm.call("GET", "/services")))
    until(lambda: not swarm.call("GET", "/containers/json"))


def running(swarm, name):
    words = ("service", "ps", name, "-f", "desired-state=running", "--format", "{{.CurrentState}}")
    return sum(line.startswith("Running") for line in swarm.docker(*words).stdout.splitlines())


def test_a_service_from_its_creation_to_its_rollback(swarm, service):
    out = service("web", *MONITORS, "-p", "48090:80", *SLEEP)
    assert "overall progress: 1 out of 1 tasks" in out
    assert re.search(r"verify: Service \w{25} converged", out)
    for client in (swarm.sampan, swarm.docker):
        listed = client("service", "ls").stdout.splitlines()
        assert listed[1].split()[1:] == ["web", "replicated", "1/1", BUSYBOX, "*:48090->80/tcp"]
    assert "web scaled to 2" in swarm.sampan("service", "scale", "web=2").stdout
    assert running(swarm, "web") == 2
    swarm.sampan("service", "update", "--env-add", "COLOUR=red", "--replicas", "1", "web")
    (name,) = swarm.docker("ps", "--format", "{{.Names}}", "-f", "name=web.1").stdout.split()
    assert "COLOUR=red" in swarm.docker("exec", name, "env").stdout
    swarm.sampan("service", "rollback", "web")
    env = "{{json .Spec.TaskTemplate.ContainerSpec.Env}} {{.Spec.Mode.Replicated.Replicas}}"
    assert swarm.docker("service", "inspect", "-f", env, "web").stdout == "null 2\n"


def test_an_update_that_is_rolled_back_exits_with_status_1(swarm, service):
    service("web", "--update-failure-action", "rollback", *MONITORS, *SLEEP)
    # The init process starts before it fails, and only a failure within the monitor period counts.
    broken = ("--entrypoint", "nosuch", "--update-monitor", "30s")
    failed = swarm.sampan("service", "update", *broken, "web", check=False)
    assert (failed.returncode, "was rolled back" in failed.stderr) == (1, True)
    swarm.sampan("service", "update", "--label-add", "a=b", "web")


def test_a_port_thats_taken_is_refused_with_its_owner(swarm, service):
    service("first", "-d", "-p", "48091:80", *SLEEP)
    words = ("service", "create", "-d", "-p", "48091:80", *SLEEP)
    refused = swarm.sampan(*words, check=False)
    assert refused.returncode == 1
    assert "port '48091' is already in use by service 'first'" in refused.stderr


def test_a_service_cannot_use_the_none_network(swarm):
    """As dockerd: it isn't among the swarm's networks."""
    words = ("service", "create", "-d", "--name", "alone", "--network", "none", *SLEEP)
    for client in (swarm.sampan, swarm.docker):
        refused = client(*words, check=False)
        assert (refused.returncode, refused.stdout) == (1, "")
        assert refused.stderr.endswith("network none not found\n")
    template = {"ContainerSpec": {"Image": BUSYBOX}, "Networks": [{"Target": "none"}]}
    status, said = swarm.request(
        "POST", "/services/create", {"Name": "a", "TaskTemplate": template}
    )
    why = "could not find the corresponding predefined swarm network: network none not found"
    assert (status, json.loads(said)["message"]) == (404, why)


def test_a_job_runs_until_it_is_complete(swarm, service):
    out = service(
        "job", "--mode", "replicated-job", "--replicas", "2", BUSYBOX, "sh", "-c", "echo done"
    )
    assert "job progress: 2 out of 2 complete" in out
    assert "job complete" in swarm.docker("service", "update", "--force", "job").stdout
    logs = swarm.sampan("service", "logs", "job").stdout
    assert len(re.findall(r"^job\.\w+\.\w{12}@\S+ +\| done$", logs, re.MULTILINE)) == 2
    assert swarm.sampan("service", "logs", "--raw", "job").stdout == "done\ndone\n"


def test_a_stack_is_deployed_with_its_files_and_removed_completely(swarm, tmp_path):
    (tmp_path / "stack.yml").write_text(STACK)
    (tmp_path / "token").write_text("token\n")
    swarm.sampan("stack", "deploy", "-c", tmp_path / "stack.yml", "st")
    until(lambda: running(swarm, "st_web") == 1)
    until(lambda: swarm.sampan("service", "logs", "--raw", "st_web").stdout == "token\n" * 2)
    assert swarm.docker("stack", "ls").stdout.splitlines()[1].split() == ["st", "1"]
    refused = swarm.sampan("secret", "rm", "st_token", check=False)
    assert "secret 'st_token' is in use by the following service: st_web" in refused.stderr
    swarm.sampan("stack", "rm", "--detach=false", "st")
    assert "st_" not in swarm.docker("network", "ls").stdout
    assert "st_" not in swarm.docker("secret", "ls").stdout


def test_overlay_networks_are_listed_with_local_networks(swarm):
    swarm.sampan("network", "create", "-d", "overlay", "--attachable", "back")
    shown = swarm.docker("network", "ls", "--format", "{{.Name}} {{.Driver}} {{.Scope}}").stdout
    assert {"back overlay swarm", "ingress overlay swarm", "bridge bridge local"} <= set(
        shown.splitlines()
    )
    again = swarm.sampan("network", "create", "-d", "overlay", "back", check=False)
    assert "network with name back already exists" in again.stderr
    swarm.sampan("network", "rm", "back")
    assert "back" not in swarm.docker("network", "ls").stdout


def test_info_and_node_ls_know_the_swarm(swarm):
    info = "{{.Swarm.LocalNodeState}} {{.Swarm.Managers}} {{.Swarm.ControlAvailable}}"
    assert swarm.docker("info", "-f", info).stdout == "active 1 true\n"
    node = swarm.sampan("node", "ls").stdout.splitlines()[1].split()
    assert node[1] == "*"
    assert node[3:6] == ["Ready", "Active", "Leader"]


def test_changes_to_the_swarm_are_events(swarm):
    swarm.sampan("network", "create", "-d", "overlay", "announced")
    options = ("--since", "0", "--until", "0s", "-f", "scope=swarm", "-f", "network=announced")
    until(lambda: "network create" in swarm.docker("events", *options).stdout)
    swarm.sampan("network", "rm", "announced")


def test_a_constraint_that_is_already_met_converges(swarm, service):
    service("pinned", *MONITORS, *SLEEP)
    done = swarm.sampan("service", "update", "--constraint-add", "node.role==manager", "pinned")
    assert "converged" in done.stdout
    assert len(swarm.sampan("service", "ps", "-q", "pinned").stdout.split()) == 1


@pytest.mark.parametrize(
    ("flags", "runs"),
    [
        ("--mode=replicated-job --restart-condition=none --replicas=2 --max-concurrent=1", 2),
        ("--mode=global-job --restart-max-attempts=1 --restart-delay=300ms", 2),
    ],
)
def test_a_failed_job_ends_the_wait_after_its_last_attempt(swarm, service, flags, runs):
    words = "service", "create", "--name=job", "--no-resolve-image", *flags.split()
    done = swarm.sampan(*words, BUSYBOX, "false", check=False)
    assert done.returncode == 1
    assert "job job failed: task: non-zero exit (1)" in done.stderr
    assert swarm.sampan("service", "ps", "job").stdout.count("Failed") == runs


def deploy(swarm, path, services, *flags):
    defaults = {"image": BUSYBOX, "deploy": {"replicas": 0}}
    services = {name: defaults | service for name, service in services.items()}
    path.write_text(json.dumps({"services": services, "secrets": {"absent": {"external": True}}}))
    words = "stack", "deploy", "--resolve-image=never", "-c", path, *flags, "shop"
    return swarm.sampan(*words, check=False)


def test_a_stack_with_a_predictable_error_changes_nothing(swarm, tmp_path):
    path = tmp_path / "stack.yml"
    old = {"ports": ["127.0.0.1:48091:80"], "labels": {"org.sampan.backup.dump": "postgres"}}
    done = deploy(swarm, path, {"z": old})
    assert done.returncode == 0, done.stderr
    assert "port 48091 is published on all addresses of every node" in done.stderr
    assert "no effect" not in done.stderr
    mistakes = {
        "no wildcards": {"labels": {"org.sampan.domain": "*.a.example"}},
        "a range of published ports": {"ports": ["48093-48094:80"]},
        "absent not found": {"secrets": ["absent"]},
        "already in use by service 'shop_a'": {"ports": ["48092:80"]},
        "mode change is not allowed": {"deploy": {"mode": "global"}},
    }
    for message, mistake in mistakes.items():
        done = deploy(swarm, path, {"a": {"ports": ["48092:80"]}, "z": mistake})
        assert (done.returncode, done.stdout) == (1, "")
        assert message in done.stderr
    assert deploy(swarm, path, {"renamed": old}, "--dry-run").returncode == 1
    assert deploy(swarm, path, {"renamed": old}, "--prune").returncode == 0
    swarm.sampan("stack", "rm", "--detach=false", "shop")


def test_an_overlay_network_is_pruned_by_age(swarm):
    swarm.sampan("network", "create", "-d", "overlay", "--label=aged", "aged")
    words = "network", "prune", "-f", "--filter=label=aged"
    assert "aged" not in swarm.sampan(*words, "--filter=until=1h").stdout
    assert "aged" in swarm.sampan(*words, "--filter=until=1ns").stdout
