"""Engines without real root: a rootless one, and root of an unprivileged LXC container."""

import io
import json
import shutil
import signal
import socket
import subprocess
import tarfile
from contextlib import contextmanager
from pathlib import Path

import pytest

from integration.harness import BUSYBOX, eventually
from integration.unprivileged.machines import ADDRESS, FIRST_ID, UID, Account, Lxc
from sampan.network.bridge.sandbox import open_socket

WEB = (BUSYBOX, "httpd", "-f", "-h", "/etc")


@pytest.fixture(params=["rootless", "lxc"])
def machine(request):
    return request.getfixturevalue(request.param)


def run(machine, *options, script, image=BUSYBOX):
    return machine.sampan("run", "--rm", *options, image, "sh", "-ec", script).stdout


def is_served(machine, address):
    page = machine.run("busybox", "wget", "-qO-", f"http://{address}/group", check=False).stdout
    return page.startswith("root:")


def find_processes(machine, word):
    """Return the pids of the machine's programs that have the word in their command line."""
    listed = subprocess.run(["ps", "-eo", "pid,args", "-ww"], capture_output=True, check=True)
    rows = listed.stdout.decode().splitlines()
    return [row.split()[0] for row in rows if word in row and str(machine.home) in row]


@contextmanager
def serving(machine, address):
    """Run a web server on the machine itself."""
    with subprocess.Popen(machine.command("busybox", *WEB[1:], "-p", address)) as server:
        try:
            eventually(lambda: is_served(machine, address))
            yield
        finally:
            server.kill()


def make_archive(**facts):
    member = tarfile.TarInfo("member")
    buffer = io.BytesIO()
    for name, value in facts.items():
        setattr(member, name, value)
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        archive.addfile(member)
    return buffer.getvalue()


def test_debug_works_for_running_and_stopped_containers(machine):
    script = "debug", "debugged", "sh", "-c", "stat -c %u /tmp/file"
    machine.sampan("run", "-d", "--name=debugged", "--user=1000", BUSYBOX, "sleep", "600")
    machine.sampan("exec", "debugged", "touch", "/tmp/file")
    assert machine.sampan(*script, stdin="").stdout == "1000\n"
    machine.sampan("stop", "-t0", "debugged")
    assert machine.sampan(*script, stdin="").stdout == "1000\n"
    machine.sampan("rm", "debugged")


def test_layers_keep_removals_and_owners_through_build_save_and_load(machine):
    steps = "RUN mkdir /a && touch /a/old /b\nRUN rm -r /a /b && mkdir /a && chown 999 /a\n"
    machine.sampan("build", "-t", "made", "-", stdin=f"FROM {BUSYBOX}\n{steps}")
    machine.sampan("save", "-o", machine.home / "made.tar", "made")
    machine.sampan("rmi", "made")
    machine.sampan("builder", "prune", "-af")
    machine.sampan("load", "-i", machine.home / "made.tar")
    assert run(machine, image="made", script="ls /a; test ! -e /b; stat -c %u /a") == "999\n"


def test_device_nodes_of_images_are_skipped_and_unmapped_owners_are_reported(machine):
    node = make_archive(type=tarfile.CHRTYPE, devmajor=1, devminor=3)
    machine.sampan("import", "-", "node", stdin=node)
    refused = machine.sampan("import", "-", stdin=make_archive(uid=70000), check=False)
    assert "its owner 70000:0 is outside the ID range" in refused.stderr


def test_copies_keep_owners_that_exist_and_give_the_others_to_root(machine):
    machine.sampan("run", "-d", "--name=copied", *WEB)
    for uid, seen in ((7, "7"), (1234567, "0")):
        machine.sampan("cp", "-", "copied:/", stdin=make_archive(uid=uid))
        assert machine.sampan("exec", "copied", "stat", "-c%u", "/member").stdout.strip() == seen


def test_containers_get_the_usual_sysctls_devices_and_limits_of_files(machine):
    script = "cat /proc/sys/net/ipv4/ip_unprivileged_port_start; head -c3 /dev/other | wc -c"
    options = ("--device", "/dev/zero:/dev/other", "--ulimit", "nofile=-1", "--oom-score-adj=-9")
    assert run(machine, *options, script=script).split() == ["0", "3"]
    assert run(machine, "--domainname=a.b", script="cat /proc/sys/kernel/domainname") == "a.b\n"
    refused = machine.sampan("run", "--rm", "-u", "70000", BUSYBOX, check=False)
    assert "the user 70000:0 is outside the ID range" in refused.stderr


def test_a_privileged_container_may_share_all_namespaces_of_the_host(machine):
    shared = ("--network=host", "--pid=host", "--ipc=host", "--privileged")
    assert ADDRESS in run(machine, *shared, script="test -d /sys/class/net; ip address")


def test_volumes_have_subordinate_owners_and_are_restored_from_the_trash(machine):
    run(machine, "-v", "kept:/v", script="touch /v/file; chown 7 /v/file")
    point = machine.sampan("volume", "inspect", "-f", "{{.Mountpoint}}", "kept").stdout.strip()
    assert Path(point, "file").stat().st_uid == FIRST_ID + (6 if machine.owner == UID else 7)
    machine.sampan("volume", "rm", "kept")
    machine.sampan("trash", "restore", "kept")
    assert run(machine, "-v", "kept:/v:ro", script="stat -c %u /v/file") == "7\n"


def test_names_and_ports_work_and_outlast_a_killed_daemon(machine):
    machine.sampan("network", "create", "net")
    machine.sampan("run", "-d", "--name=web", "--network=net", "-p", "8080:80", *WEB)
    eventually(lambda: is_served(machine, "127.0.0.1:8080"))
    machine.stop(signal.SIGKILL)
    assert is_served(machine, f"{ADDRESS}:8080")
    machine.start()
    script = "wget -qO- http://web/group; wget -qO- http://host:8080/group"
    options = ("--network=net", "--dns", ADDRESS, "--add-host=host:host-gateway")
    assert run(machine, *options, script=script).count("root:") == 2
    assert "httpd" in machine.sampan("top", "web").stdout
    taken = machine.sampan("run", "--rm", "-p", "8080:80", *WEB, check=False)
    assert "port is already allocated" in taken.stderr
    machine.sampan("rm", "-f", "web")
    assert not is_served(machine, "127.0.0.1:8080")


def test_mounted_sockets_outlast_a_killed_daemon(machine):
    mount = ("-v", f"{machine.socket}:/var/run/docker.sock")
    machine.sampan("run", "-d", "--name=full", *mount, *WEB)
    machine.sampan("run", "-d", "--name=proxy", "-l", "org.sampan.socket=watch", *mount, *WEB)
    machine.restart()
    links = ("stat", "-c", "%h", "/var/run/docker.sock")  # a dead one has none
    eventually(lambda: machine.sampan("exec", "proxy", *links, check=False).stdout == "1\n")
    assert machine.sampan("exec", "full", *links).stdout == "1\n"
    machine.sampan("rm", "-f", "full", "proxy")


def test_limits_and_pauses_work_in_lxc(lxc):
    script = "cat /sys/fs/cgroup/pids/pids.max 2>/dev/null || cat /sys/fs/cgroup/pids.max"
    assert run(lxc, "--pids-limit=33", script=script) == "33\n"
    lxc.sampan("run", "-d", "--name=paused", *WEB)
    lxc.sampan("pause", "paused")
    assert "started and stopped by" in lxc.run("sampan", "setup", "--data-root", lxc.home).stdout


def test_lxc_without_nesting_is_refused_with_the_remedy():
    with Lxc(nesting=False) as plain:
        assert "nesting=1" in plain.start(check=False).stderr
        checked = plain.run("sampan", "setup", "--data-root", plain.home, check=False)
        assert "nesting=1" in checked.stdout


def test_the_client_finds_the_rootless_engine_which_reports_rootless_mode(rootless):
    info = json.loads(rootless.run("sampan", "info", "--format", "json").stdout)
    assert "name=rootless" in info["SecurityOptions"]
    assert (info["CgroupDriver"], info["MemoryLimit"]) == ("none", False)
    for path in (rootless.socket, rootless.log.parent, rootless.runtime / "sampan"):
        assert (path.stat().st_uid, path.stat().st_mode & 0o077) == (UID, 0)


@pytest.mark.parametrize(
    ("command", "reason"),
    [
        (f"run --rm -p 80:80 {BUSYBOX}", "sysctl net.ipv4.ip_unprivileged_port_start=80"),
        (f"run --rm -p 8000:80/sctp {BUSYBOX}", "publishes TCP and UDP"),
        ("network create -d macvlan -o parent=eth0 lan", "on the host's interfaces"),
        ("swarm init", "can't be a swarm node"),
    ],
)
def test_features_that_need_root_are_refused_with_the_reason(rootless, command, reason):
    assert reason in rootless.sampan(*command.split(), check=False).stderr


def test_the_account_has_cdi_devices_of_its_own(rootless):
    node = {"path": "/dev/made-up", "hostPath": "/dev/zero"}
    device = {"name": "one", "containerEdits": {"deviceNodes": [node]}}
    described = {"cdiVersion": "0.6.0", "kind": "example.org/thing", "devices": [device]}
    (rootless.runtime / "cdi").mkdir()
    (rootless.runtime / "cdi/thing.json").write_text(json.dumps(described))
    script = "head -c3 /dev/made-up | wc -c"
    assert run(rootless, "--device", "example.org/thing=one", script=script) == "3\n"


def test_a_backup_of_subordinate_files_is_restored(rootless):
    run(rootless, "-v", "saved:/v", script="cd /v; echo kept > f; chown 7 f; chmod 600 f")
    rootless.sampan("backup", "--to", rootless.home / "backups")
    rootless.sampan("restore", "--as", "restored", "saved")
    assert run(rootless, "-v", "restored:/v", script="cat /v/f; stat -c%u /v/f") == "kept\n7\n"


def test_containers_reach_the_host_but_not_its_loopback(rootless):
    with serving(rootless, f"{ADDRESS}:8001"), serving(rootless, "127.0.0.1:8002"):
        rootless.sampan("network", "create", "named")
        script = "wget -qO- host.docker.internal:8001/group; ! nc -w1 192.0.0.130 8002 </dev/null"
        assert "root:" in run(rootless, "--network=named", script=script)


def test_a_domain_is_served_once_the_account_may_have_port_80(rootless):
    words = ("run", "-d", "--name=site", "-l", "org.sampan.domain=site.localhost", *WEB)
    assert "ip_unprivileged_port_start=80" in rootless.sampan(*words, check=False).stderr
    rootless.administer("sysctl -q net.ipv4.ip_unprivileged_port_start=80")
    try:
        rootless.sampan("start", "site")
        curl = ("curl", "-ks", "https://site.localhost/group")
        eventually(lambda: "root:" in rootless.run(*curl, check=False).stdout)
        assert "Caddy Local Authority" in rootless.sampan("domains").stdout
    finally:
        rootless.sampan("rm", "-f", "site")
        rootless.administer("sysctl -q net.ipv4.ip_unprivileged_port_start=1024")


def test_a_rolling_update_hands_the_port_over(rootless):
    service = {
        "image": BUSYBOX,
        "init": True,
        "ports": ["8004:80"],
        "command": ["sh", "-c", "echo $PAGE > /index.html; exec httpd -f"],
        "deploy": {"update_config": {"monitor": "10ms"}},
    }
    (rootless.home / "compose.yaml").write_text(json.dumps({"services": {"web": service}}))
    wget = ("busybox", "wget", "-qO-", "127.0.0.1:8004")
    for page, options in (("old", ()), ("new", ("--rolling",))):
        rootless.run("sampan", "compose", "-p", "rolled", "up", "-d", *options, PAGE=page)
        if not options:  # only a rolling update waits until the server listens
            eventually(lambda: not rootless.run(*wget, check=False).returncode)
        assert rootless.run(*wget).stdout == f"{page}\n"


def test_udp_is_forwarded_in_both_directions(rootless):
    rootless.sampan("run", "-d", "--name=udp", "-p", "5353:53/udp", *WEB)
    pid = rootless.sampan("inspect", "-f", "{{.State.Pid}}", "udp").stdout.strip()
    server, client = (
        open_socket(Path(f"/proc/{process_id}/ns/net"), socket.AF_INET, socket.SOCK_DGRAM)
        for process_id in (pid, rootless.outer)
    )
    with server, client:
        for end in (server, client):
            end.settimeout(20)
        server.bind(("", 53))
        client.sendto(b"echo", (ADDRESS, 5353))
        server.sendto(*server.recvfrom(10))
        assert client.recvfrom(10) == (b"echo", (ADDRESS, 5353))


def test_a_killed_port_driver_is_replaced_with_its_ports(rootless):
    rootless.sampan("run", "-d", "--name=kept", "-p", "127.0.0.1:8003:80", *WEB)
    rootless.run("kill", "-9", *find_processes(rootless, "rootless.keeper"))
    eventually(lambda: is_served(rootless, "127.0.0.1:8003"))
    assert not is_served(rootless, f"{ADDRESS}:8003")
    assert "no cgroups" in rootless.sampan("pause", "kept", check=False).stderr


def test_slirp4netns_and_a_delegated_cgroup_work_without_leftovers():
    with Account(delegated=True) as account:
        account.administer(f"mount --bind /dev/null {shutil.which('pasta')}")
        account.start()
        account.import_busybox()
        with serving(account, f"{ADDRESS}:8001"):
            assert "root:" in run(account, script=f"wget -qO- http://{ADDRESS}:8001/group")
        assert find_processes(account, "slirp4netns")
        identifier = account.sampan("run", "-d", *WEB).stdout.strip()
        account.sampan("pause", identifier)
        [events] = account.groups[0].glob(f"*/docker/{identifier}/cgroup.events")
        eventually(lambda: "frozen 1" in events.read_text())  # the kernel takes its time
        account.remove_containers()
        account.stop()
        eventually(lambda: not find_processes(account, "netns-engine"))


def test_setup_checks_the_account_and_adds_a_context(rootless):
    said = rootless.run("sampan", "setup", "--rootless").stdout
    assert "This machine can run an engine." in said
    assert rootless.host in rootless.run("sampan", "context", "inspect", "sampan-rootless").stdout


def test_missing_prerequisites_are_reported_and_no_runtime_directory_is_needed():
    with Account() as account:
        del account.environment["XDG_RUNTIME_DIR"]
        account.pidfile = account.home / ".local/state/sampan/sampan.pid"
        account.administer("chmod 600 /dev/net/tun")
        account.start()
        said = account.run("sampan", "info", check=False).stderr
        account.stop()
        assert "can't reach other machines: /dev/net/tun is missing or not accessible" in said
        (account.home / "etc/subuid").write_text("other:100000:65536\n")
        assert "echo student:165536:65536 >> /etc/subuid" in account.start(check=False).stderr
