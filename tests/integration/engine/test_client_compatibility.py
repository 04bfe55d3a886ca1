"""What clients and images have always counted on, and an engine easily gets wrong."""

import pytest


@pytest.mark.parametrize("version", ["1.24", "1.30", "1.41"])
def test_a_client_of_an_old_version_runs_and_lists(engine, monkeypatch, version):
    monkeypatch.setenv("DOCKER_API_VERSION", version)
    # since 29 the CLI waits only by conditions, which came with API 1.30
    if version != "1.24" or engine.docker("-v").stdout < "Docker version 29":
        ran = engine.docker("run", "--rm", "busybox", "sh", "-c", "echo hi; exit 3", check=False)
        assert (ran.stdout, ran.returncode) == ("hi\n", 3)
    engine.docker("run", "-d", "--name", "old", "busybox", "true")
    assert engine.docker("wait", "old").stdout == "0\n"
    assert engine.docker("ps", "-a", "--format", "{{.Names}}").stdout == "old\n"
    engine.docker("rm", "old")


def test_a_mac_address_is_set_per_network_since_1_44(engine):
    mac = "02:42:ac:11:00:99"
    words = ("run", "--rm", "--mac-address", mac, "busybox", "cat", "/sys/class/net/eth0/address")
    assert engine.docker(*words).stdout.strip() == mac


def test_volume_prune_removes_only_anonymous_volumes_since_1_42(engine, monkeypatch):
    engine.docker("volume", "create", "named")
    nameless = engine.docker("volume", "create").stdout.strip()
    assert nameless in engine.docker("volume", "prune", "-f").stdout
    assert engine.docker("volume", "ls", "-q").stdout == "named\n"
    monkeypatch.setenv("DOCKER_API_VERSION", "1.41")
    assert "named" in engine.docker("volume", "prune", "-f").stdout
    assert engine.docker("volume", "ls", "-q").stdout == ""


def test_newer_clients_see_platform_health_and_sizes_that_add_up(engine, cleaned):
    name = engine.docker("run", "-d", "busybox", "sleep", "60").stdout.strip()
    row = next(
        container for container in engine.call("GET", "/containers/json") if container["Id"] == name
    )
    assert row["ImageManifestDescriptor"]["platform"]["os"] == "linux"
    assert row["Health"]["Status"] == "none"
    shown = engine.inspect(name)
    assert shown["ImageManifestDescriptor"] == row["ImageManifestDescriptor"]
    images = engine.call("GET", "/images/json?manifests=1")
    (image,) = (image for image in images if image["Id"] == row["ImageID"])
    assert image["Size"] == image["Manifests"][0]["Size"]["Total"]


def test_a_container_can_run_its_own_dns_server(engine):
    """The resolver of a user-defined network keeps away from port 53 of every address."""
    engine.docker("network", "create", "habits")
    script = (
        "nc -l -p 53 -e echo served & until nc 127.0.0.1 53 </dev/null; do sleep 0.05; done;"
        " nslookup self 127.0.0.11 >/dev/null && echo known"
    )
    ran = engine.run_script(script, "--network", "habits", "--name", "self")
    assert ran.stdout.split() == ["served", "known"]
    engine.docker("network", "rm", "habits")


def test_processes_that_exit_immediately_keep_their_exit_status(engine):
    names = [f"at-once-{status}" for status in range(1, 9)]
    for status, name in enumerate(names, 1):
        engine.docker("run", "-d", "--name", name, "busybox", "sh", "-c", f"exit {status}")
    assert engine.docker("wait", *names).stdout.split() == [str(number) for number in range(1, 9)]
    engine.docker("rm", *names)


def test_reconnecting_a_stopped_container_changes_its_aliases(engine):
    engine.docker("network", "create", "again")
    words = ("--name", "cc", "--network", "again", "-v", "/etc", "busybox", "sh", "-c")
    engine.docker("create", "--rm", *words, "ping -c 1 other > /dev/null && readlink /etc/mtab")
    engine.docker("network", "connect", "--alias", "other", "again", "cc")
    assert engine.docker("start", "-a", "cc").stdout == "/proc/mounts\n"
    engine.docker("network", "rm", "again")


@pytest.mark.parametrize(
    "words", ["network create {}", "volume create {}", "create --name {} busybox"]
)
def test_overlong_names_are_refused_without_being_echoed(engine, words):
    said = engine.sampan(*words.format("x" * 2000).split(), check=False).stderr
    assert "must not be more than" in said
    assert "x" * 2000 not in said + engine.log.read_text()
