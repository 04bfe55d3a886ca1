"""Tasks on real nodes: what they get, what is said of failures, and what they survive."""

import signal
import time

import pytest

from integration.harness import BUSYBOX
from integration.swarm.faults import SLEEP, call, until
from integration.swarm.lab import on_each

ON_MANAGER, ON_WORKER = (f"--constraint=node.hostname==node{number}" for number in (1, 2))


@pytest.fixture
def service(swarm):
    """Makes services, which go with the test."""
    manager = swarm.nodes[0]
    made = []

    def create(name, *words, running=1):
        swarm.create(manager, name, *words)
        made.append(name)
        if running:
            swarm.until_running(manager, name, running)

    yield create
    manager.docker("service", "rm", *made)
    until(lambda: not any(swarm.containers(node, ended=True) for node in swarm.nodes))


def list_states(swarm, name):
    return sorted(task["Status"]["State"] for task in swarm.tasks(swarm.nodes[0], name))


def inspect(swarm, name):
    (identifier,) = swarm.containers(swarm.nodes[0], name)
    return swarm.get(swarm.nodes[0], f"/containers/{identifier}/json")


def test_secrets_configs_and_templates(swarm, service):
    manager, worker, _ = swarm.nodes
    manager.docker("secret", "create", "plain", "-", stdin="geheim")
    template = '{{.Service.Name}} {{.Node.Hostname}} {{.Task.Slot}} {{env "A"}} {{secret "s"}}'
    manager.docker("config", "create", "--template-driver", "golang", "made", "-", stdin=template)
    service(
        "app",
        *("--secret", "source=plain,target=s,uid=5,gid=6,mode=0400"),
        *("--config", "source=made,target=/etc/made"),
        *("--env", "A=on {{.Node.Hostname}}", "--hostname", "{{.Service.Name}}-{{.Task.Slot}}"),
        *(ON_WORKER, *SLEEP),
    )
    (identifier,) = swarm.containers(worker)
    inside = worker.docker(
        *("exec", identifier, "sh", "-c"),
        "cat /run/secrets/s; echo; ls -ln /run/secrets/s; cat /etc/made; echo; hostname;"
        "grep -c 'tmpfs /run/secrets/s tmpfs ro' /proc/mounts; echo x > /etc/made || echo no",
    ).stdout.splitlines()
    assert inside[0] == "geheim"
    assert inside[1].split()[0] == "-r--------"
    assert inside[1].split()[2:4] == ["5", "6"]
    assert inside[2:] == ["app node2 1 on node2 geheim", "app-1", "1", "no"]
    assert not list(manager.home.glob("**/payloads/*"))
    refused = manager.docker("secret", "rm", "plain", check=False)
    assert "is in use by the following service: app" in refused.stderr


def test_a_running_container_gets_a_new_secret_atomically(swarm, service):
    manager, worker, _ = swarm.nodes
    manager.sampan("secret", "create", "key", "-", stdin="a" * 200_000)
    read = "tr -s ab < /run/secrets/key | tr -d '\\n'"
    loop = f'trap "echo HUP" HUP; while :; do x=$({read}); [ "$x" = "$o" ] || echo $x; o=$x; done'
    service("reader", "--secret", "key", ON_WORKER, BUSYBOX, "sh", "-c", loop)

    def said():
        return worker.docker("logs", *swarm.containers(worker)).stdout.split()

    until(lambda: said() == ["a"])
    manager.sampan("secret", "update", "--signal", "HUP", "key", "-", stdin="b" * 300_000)
    until(lambda: len(said()) == 3)
    assert sorted(said()) == ["HUP", "a", "b"]
    manager.sampan("secret", "rollback", "key")
    until(lambda: said()[-1] == "a")


def test_an_image_that_only_the_manager_has_runs_on_a_worker(swarm, service):
    manager, worker, _ = swarm.nodes
    manager.docker("tag", BUSYBOX, "built-here:1")
    service("handed", ON_WORKER, "built-here:1", "sleep", "100")
    assert "built-here" in worker.docker("images").stdout


def test_failures_use_docker_error_messages(swarm, service):
    sick = ("--health-cmd", "false", "--health-interval", "200ms", "--health-retries", "2")
    no_source = 'invalid mount config for type "bind": bind source path does not exist: /none'
    cases = {
        "image": (("127.0.0.1:1/none:x",), "Rejected", "none:x can't be pulled: Get "),
        "status": ((BUSYBOX, "sh", "-c", "exit 7"), "Failed", "task: non-zero exit (7)"),
        "program": ((BUSYBOX, "/no/such/program"), "Failed", "starting container failed: "),
        "mount": (("--mount", "type=bind,src=/none,dst=/x", BUSYBOX, "ls"), "Rejected", no_source),
        "sick": ((*sick, BUSYBOX, "sleep", "100"), "Failed", "dockerexec: unhealthy container"),
        "done": ((BUSYBOX, "true"), "Complete", ""),
    }
    for name, (words, _, _) in cases.items():
        service(name, "--restart-condition", "none", "--init=false", *words, running=0)
    for name, (_, state, error) in cases.items():
        until(lambda name=name, state=state: list_states(swarm, name) == [state.lower()])
        shown = ("service", "ps", name, "--no-trunc", "--format", "{{.CurrentState}} {{.Error}}")
        said = swarm.nodes[0].docker(*shown).stdout
        assert said.startswith(state)
        assert error in said


def test_a_task_is_reported_as_running_once_it_is_healthy(swarm, service):
    check = ("--health-cmd", "test -e /ok", "--health-interval", "200ms", "--health-retries", "999")
    service("slow", *check, ON_MANAGER, *SLEEP, running=0)
    until(lambda: swarm.containers(swarm.nodes[0]))
    until(lambda: inspect(swarm, "slow")["State"]["Health"]["FailingStreak"] >= 3)
    until(lambda: list_states(swarm, "slow") == ["starting"])
    swarm.nodes[0].docker("exec", inspect(swarm, "slow")["Id"], "touch", "/ok")
    swarm.until_running(swarm.nodes[0], "slow")


def test_all_container_options_of_a_service_are_applied(swarm, service):
    service(
        "full",
        *("--init", "--user", "5:6", "--group", "7", "--workdir", "/tmp", "--read-only", "--tty"),
        *("--limit-memory", "64m", "--limit-pids", "40", "--limit-cpu", "0.5"),
        *("--reserve-memory", "32m", "--cap-add", "NET_ADMIN", "--cap-drop", "CHOWN"),
        *("--ulimit", "nofile=77:88", "--sysctl", "net.ipv4.ip_forward=0"),
        *("--host", "other:1.2.3.4", "--dns", "9.9.9.9", "--stop-signal", "SIGINT"),
        *("--container-label", "a=b", "--log-driver", "json-file", "--log-opt", "max-size=1m"),
        *("--publish", "mode=host,target=80,published=8099"),
        *("--mount", "type=tmpfs,dst=/run/x", "--mount", "type=volume,src=v{{.Task.Slot}},dst=/v"),
        *(ON_MANAGER, *SLEEP),
    )
    container = inspect(swarm, "full")
    config = container["Config"]
    host = container["HostConfig"]
    assert (config["User"], config["WorkingDir"], config["Tty"]) == ("5:6", "/tmp", True)
    assert (config["StopSignal"], config["Labels"]["a"]) == ("SIGINT", "b")
    assert (host["Memory"], host["PidsLimit"], host["NanoCpus"]) == (64 << 20, 40, 500_000_000)
    assert (host["MemoryReservation"], host["GroupAdd"]) == (0, ["7"]), "a node's is reserved"
    assert (host["ReadonlyRootfs"], host["Init"]) == (True, True)
    assert host["Sysctls"] == {"net.ipv4.ip_forward": "0"}
    assert host["Ulimits"] == [{"Name": "nofile", "Hard": 88, "Soft": 77}]
    assert host["ExtraHosts"] == ["other:1.2.3.4"]
    assert host["Dns"] == ["9.9.9.9"]
    assert host["LogConfig"] == {"Type": "json-file", "Config": {"max-size": "1m"}}
    assert host["RestartPolicy"]["Name"] in {"", "no"}
    assert {mount["Source"] for mount in host["Mounts"] if mount["Type"] == "volume"} == {"v1"}
    ports = swarm.nodes[0].docker("service", "ps", "full", "--format", "{{.Ports}}").stdout
    assert "8099->80/tcp" in ports


def set_default_log_driver(manager, driver):
    cluster = call(manager, "GET", "/swarm")[1]
    spec = {**cluster["Spec"], "TaskDefaults": {"LogDriver": driver}}
    status, answer = call(
        manager, "POST", f"/swarm/update?version={cluster['Version']['Index']}", spec
    )
    assert status == 200, answer


def test_the_swarm_log_driver_is_the_default_for_tasks(swarm, service):
    manager = swarm.nodes[0]
    set_default_log_driver(manager, {"Name": "local", "Options": {"max-size": "3m"}})
    service("plain", ON_MANAGER, *SLEEP)
    service("own", "--log-driver", "none", ON_MANAGER, *SLEEP)
    plain, own = (inspect(swarm, name)["HostConfig"]["LogConfig"] for name in ("plain", "own"))
    assert (plain, own["Type"]) == ({"Type": "local", "Config": {"max-size": "3m"}}, "none")
    set_default_log_driver(manager, {"Name": "json-file"})


def test_node_local_networks(swarm, service):
    manager = swarm.nodes[0]
    service("bare", "--network", "host", ON_MANAGER, *SLEEP)
    assert (
        manager.address in manager.docker("exec", *swarm.containers(manager), "ip", "addr").stdout
    )


def test_containers_survive_the_restart_of_their_node_s_daemon(swarm, service):
    """swarmkit#2381"""
    manager, *workers = swarm.nodes
    swarm.set_heartbeat("5s")  # however slowly they start: none of them counts as lost
    service("web", "--mode", "global", *SLEEP, running=3)
    swarm.wait_for_heartbeats()
    before = [swarm.containers(node, ended=True) for node in swarm.nodes]
    on_each(lambda node: node.restart(signal.SIGKILL), workers)
    manager.restart(signal.SIGKILL)
    until(lambda: swarm.ready(manager) == 3)
    time.sleep(2)
    assert [swarm.containers(node, ended=True) for node in swarm.nodes] == before
    assert list_states(swarm, "web") == ["running"] * 3
    swarm.set_heartbeat("1s")


def test_a_node_without_a_manager_keeps_running_and_reports_later(swarm, service):
    manager, worker, _ = swarm.nodes
    service("alone", "--replicas", "2", "--restart-condition", "none", ON_WORKER, *SLEEP, running=2)
    manager.kill()
    worker.restart()
    first, second = swarm.containers(worker)
    worker.docker("kill", first)
    manager.start()
    until(lambda: swarm.ready(manager) == 3)
    until(lambda: list_states(swarm, "alone") == ["failed", "running"])
    assert swarm.containers(worker) == [second]


def test_logs_come_from_every_node(swarm, service):
    manager = swarm.nodes[0]
    talk = "for i in $(seq 1 300); do echo line $i; done; sleep 0.5; echo err >&2; sleep 1000"
    service("talk", "--mode", "global", BUSYBOX, "sh", "-c", talk, running=3)
    log_lines = until(lambda: all_lines(manager))
    by_task = {line.split("|")[0].strip() for line in log_lines}
    assert len(by_task) == 3
    for name in by_task:
        own = [line.split("| ")[1] for line in log_lines if line.startswith(name)]
        assert own == [f"line {number}" for number in range(1, 301)]
    tail = ("service", "logs", "--tail", "2", "talk")
    until(lambda: manager.docker(*tail).stderr.count("err") == 3)
    assert len(manager.docker(*tail).stdout.splitlines()) == 3


def all_lines(manager):
    lines = manager.docker("service", "logs", "talk").stdout.splitlines()
    return lines if len(lines) == 900 else []
