"""Containers that share another one's namespaces follow its restarts and replacements."""

import pytest

from integration.harness import BUSYBOX, eventually

IDLE = ("--stop-signal", "KILL", BUSYBOX, "sleep", "600")
SERVICE = ("-l", "com.docker.compose.project=p", "-l", "com.docker.compose.service=vpn")


@pytest.fixture
def engine(file_engine):
    yield file_engine
    file_engine.remove_containers()


def run(engine, name, *options):
    return engine.sampan("run", "-d", "--name", name, *options, *IDLE).stdout.strip()


def inspect(engine, name, template):
    return engine.sampan("inspect", "-f", template, name).stdout.strip()


def await_namespace(engine, sharer, owner, kind="net"):
    def read(name):
        return engine.sampan("exec", name, "readlink", f"/proc/self/ns/{kind}", check=False).stdout

    wanted = read(owner)
    assert wanted
    eventually(lambda: read(sharer) == wanted)


def test_a_sidecar_chain_follows_a_restart_and_stopped_sidecars_remain_stopped(engine):
    run(engine, "vpn")
    for name, owner in (("app", "vpn"), ("last", "app"), ("off", "vpn")):
        run(engine, name, "--network", f"container:{owner}")
    engine.sampan("stop", "off")
    engine.sampan("restart", "vpn")
    await_namespace(engine, "last", "vpn")
    await_namespace(engine, "app", "vpn")
    assert inspect(engine, "off", "{{.State.Status}}") == "exited"


def test_sidecars_follow_a_same_named_container_across_a_killed_daemon(engine):
    run(engine, "vpn")
    run(engine, "app", "--network", "container:vpn")
    engine.sampan("create", "--name", "later", "--network", "container:vpn", *IDLE)
    engine.sampan("rm", "-f", "vpn")
    engine.restart()
    heir = run(engine, "vpn")
    engine.restart()
    await_namespace(engine, "app", "vpn")
    assert inspect(engine, "app", "{{.HostConfig.NetworkMode}}") == f"container:{heir}"
    engine.sampan("start", "later")
    await_namespace(engine, "later", "vpn")


def test_a_sidecar_follows_its_service_only_when_the_namespace_owner_is_removed(engine):
    first = run(engine, "one", *SERVICE)
    run(engine, "app", "--network", "container:one")
    run(engine, "oneoff", *SERVICE, "-l", "com.docker.compose.oneoff=True")
    run(engine, "two", *SERVICE)
    assert inspect(engine, "app", "{{.HostConfig.NetworkMode}}") == f"container:{first}"
    engine.sampan("rm", "-f", "one")
    await_namespace(engine, "app", "two")


def test_a_stop_during_the_reconnection_wins(engine):
    run(engine, "vpn")
    script = "trap 'echo term' USR1; echo up; while :; do sleep 0.1; done"
    slow = ("--stop-signal", "USR1", "--stop-timeout", "300", BUSYBOX, "sh", "-c", script)
    engine.sampan("run", "-d", "--name", "app", "--network", "container:vpn", *slow)
    run(engine, "witness", "--network", "container:vpn")
    engine.sampan("restart", "vpn")
    eventually(lambda: "term" in engine.sampan("logs", "app").stdout)
    engine.sampan("stop", "-t", "0", "app")
    engine.sampan("restart", "vpn")
    await_namespace(engine, "witness", "vpn")
    assert inspect(engine, "app", "{{.State.Status}}") == "exited"


def test_sidecars_that_share_pid_and_ipc_namespaces_follow_a_replacement(engine):
    run(engine, "one", *SERVICE, "--ipc", "shareable")
    for kind in ("pid", "ipc"):
        run(engine, kind, f"--{kind}", "container:one", "--restart", "always")
    run(engine, "two", *SERVICE, "--ipc", "shareable")
    engine.sampan("rm", "-f", "one")
    for kind in ("pid", "ipc"):
        await_namespace(engine, kind, "two", kind)
