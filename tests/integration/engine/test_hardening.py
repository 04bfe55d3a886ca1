"""What a container can see and do, looked at from inside, and what hostile ones try from there.

The expected sets are Docker's defaults. Hostile parts are written in busybox's shell.
"""

import time
from pathlib import Path

import pytest

from faults.outcome import count_descriptors
from integration.engine.scenes import start_script

pytestmark = pytest.mark.usefixtures("cleaned")

DEFAULT_CAPABILITIES = 0x00000000A80425FB
STATUS = "grep -E '^(Cap|NoNewPrivs|Seccomp):|^Cap' /proc/self/status"
MASKED_FILES = ("/proc/kcore", "/proc/keys", "/proc/timer_list", "/proc/interrupts")
MASKED_FOLDERS = ("/proc/acpi", "/proc/scsi", "/sys/firmware")
LOCKED = ("/proc/sys", "/proc/sysrq-trigger", "/proc/irq", "/proc/bus", "/proc/fs")


def status(text):
    fields = {}
    for line in text.splitlines():
        name, _, value = line.partition(":")
        fields[name] = int(value, 16 if name.startswith("Cap") else 10)
    return fields


def is_default(fields):
    return (
        fields["CapBnd"] == fields["CapPrm"] == fields["CapEff"] == DEFAULT_CAPABILITIES
        and fields["CapInh"] == fields["CapAmb"] == 0  # CVE-2022-24769
        and fields["Seccomp"] == 2
    )


def test_capabilities_and_seccomp_match_docker_in_run_and_exec(engine):
    engine.start_idle("cc")
    inside = status(engine.docker("exec", "cc", "sh", "-c", STATUS).stdout)
    at_terminal = engine.docker("exec", "-t", "-u", "daemon", "cc", "sh", "-c", STATUS).stdout
    assert status(at_terminal)["Seccomp"] == 2
    own = status(engine.run_script(STATUS).stdout)
    assert is_default(own)
    assert is_default(inside)
    assert own["NoNewPrivs"] == 0


def test_other_users_have_no_capabilities(engine):
    engine.start_idle("cc")
    for result in (
        engine.run_script(STATUS, "-u", "1000"),
        engine.docker("exec", "-u", "daemon", "cc", "sh", "-c", STATUS),
    ):
        sets = status(result.stdout)
        assert [sets[name] for name in ("CapPrm", "CapEff", "CapInh", "CapAmb")] == [0] * 4


def test_the_owner_of_the_host_null_device_is_never_changed(engine):
    engine.start_idle("cc", "-u", "33")
    engine.docker("exec", "-u", "33", "cc", "test", "-c", "/dev/stdin")
    assert Path("/dev/null").stat().st_uid == 0


def test_privileges_are_added_and_dropped_as_requested(engine):
    def run(*flags):
        return status(engine.run_script(STATUS, *flags).stdout)

    none = run("--cap-drop", "ALL")
    assert none["CapBnd"] == none["CapEff"] == 0
    assert run("--security-opt", "no-new-privileges")["NoNewPrivs"] == 1
    engine.start_idle("locked", "--security-opt", "no-new-privileges")
    assert status(engine.docker("exec", "locked", "sh", "-c", STATUS).stdout)["NoNewPrivs"] == 1
    assert run("--security-opt", "seccomp=unconfined")["Seccomp"] == 0


def test_a_privileged_exec_leaves_the_container_as_it_was(engine):
    engine.start_idle("cc")
    more = status(engine.docker("exec", "--privileged", "cc", "sh", "-c", STATUS).stdout)
    assert more["CapEff"] & 1 << 21  # SYS_ADMIN
    assert more["CapInh"] == more["CapAmb"] == 0
    assert is_default(status(engine.docker("exec", "cc", "sh", "-c", STATUS).stdout))


def test_build_steps_have_no_more_privileges_than_containers(engine):
    engine.docker("build", "-q", "-t", "step", "-", stdin=f"FROM busybox\nRUN {STATUS} > /status\n")
    shown = engine.docker("run", "--rm", "step", "cat", "/status").stdout
    assert is_default(status(shown))
    engine.docker("rmi", "-f", "step")


def test_masked_and_locked_paths(engine):
    """Masked is what is empty or, by AppArmor, can't be opened."""
    script = "; ".join(
        [
            *(f"test ! -e {path} || wc -c < {path} || echo 0" for path in MASKED_FILES),
            *(f"test ! -e {path} || ls -A {path} | wc -l" for path in MASKED_FOLDERS),
            *(f"test ! -e {path} || touch {path}/x {path} 2>&1 | wc -l" for path in LOCKED),
        ]
    )
    shown = engine.run_script(script).stdout.split()
    there = sum(Path(path).exists() for path in MASKED_FILES + MASKED_FOLDERS)
    assert shown[:there] == ["0"] * there
    assert "0" not in shown[there:]  # at least one complaint each


def test_what_is_locked_cannot_be_unlocked(engine):
    script = (
        "touch /sys/x; echo 1 > /proc/sys/kernel/printk; umount /proc/sys;"
        " mount -o remount,rw /proc/sys; mount -o bind / /mnt; :"
    )
    said = engine.run_script(script).stderr.lower()
    for refusal in (
        "touch: /sys/x: read-only file system",
        "can't create /proc/sys/kernel/printk: read-only file system",
        "umount: can't unmount /proc/sys: operation not permitted",
        "mount: permission denied",
    ):
        assert refusal in said


def test_syscalls_that_docker_forbids_are_refused(engine):
    script = (
        "unshare -U true; unshare -m true; mount -t tmpfs t /tmp; dmesg; mknod /x b 8 0 && cat /x"
    )
    done = engine.run_script(script, check=False)
    assert done.stderr.count("not permitted") >= 4, done.stderr


# --- descriptors ------------------------------------------------------------------------------


def descriptors(text):
    """Number -> what it is, of `ls -l /proc/self/fd`; without the one that ls itself opened."""
    targets = {}
    for line in text.splitlines():
        name, arrow, target = line.rpartition(" -> ")
        if arrow and not target.startswith(("/proc/self/fd", "/proc/")):
            targets[name.split()[-1]] = target
    return targets


@pytest.mark.parametrize("option", ["--init=false", "-t", "-i", "-it", "--init"])
def test_only_the_three_standard_descriptors_reach_a_container(engine, option):
    """CVE-2024-21626: with one of the host's, the host's files are a `cd` away."""
    listing = ("ls", "-l", "/proc/self/fd")
    engine.start_idle("cc", option)
    attached = ("run", "--rm", option.replace("-it", "-i"), "busybox")  # our stdin is no terminal
    for words in (attached, ("exec", "cc")):
        shown = engine.docker(*words, *listing).stdout
        assert set(descriptors(shown)) <= {"0", "1", "2"}, shown
    first = engine.docker("exec", "cc", "ls", "-l", "/proc/1/fd").stdout
    assert set(descriptors(first)) == {"0", "1", "2"}, first


def test_the_working_directory_cannot_escape_to_the_host(engine):
    script = "pwd -P; ls -d ../../../../../../../../bin/busybox ./ ; cat ../../../etc/hostname"
    here = Path("/etc/hostname").read_text().strip()
    engine.start_idle("cc")
    for path in ("/proc/self/cwd", *(f"/proc/self/fd/{number}" for number in range(3, 12))):
        inside = engine.docker("exec", "-w", path, "cc", "sh", "-c", script, check=False)
        for result in (inside, engine.run_script(script, "-w", path, check=False)):
            if result.returncode == 0:
                assert here not in result.stdout.split()
                assert not result.stdout.startswith(("/run", "/tmp", "/sys", "(unreachable)"))


def test_the_runtime_cannot_be_overwritten_from_inside(engine):
    """CVE-2019-5736: a process that joins the container must not show the host's program."""
    before = Path("/usr/bin/crun").read_bytes()
    script = (
        "while :; do for p in /proc/[0-9]*; do [ $p = /proc/1 ] || "
        "{ echo '#!/bin/sh' > $p/exe; } 2>/dev/null; done; done"
    )
    start_script(engine.docker, "cc", script)
    for _ in range(5):
        engine.docker("exec", "cc", "/proc/self/exe", "true", check=False)
        engine.docker("exec", "cc", "true")
    assert Path("/usr/bin/crun").read_bytes() == before


def test_a_dns_flood_from_one_container_does_not_starve_others(engine):
    """Connections to the daemon's name server are counted: they are descriptors of the daemon."""
    engine.docker("network", "create", "n")
    connect_command = "(sleep 3 | nc 127.0.0.11 53 >/dev/null 2>&1) &"
    script = f"i=0; while [ $i -lt 300 ]; do {connect_command} i=$((i+1)); done; sleep 2"
    before = count_descriptors(engine.process.pid)
    most = 0
    with engine.client("run", "--rm", "--network", "n", "busybox", "sh", "-c", script) as client:
        while client.poll() is None:
            most = max(most, count_descriptors(engine.process.pid) - before)
            time.sleep(0.05)
    assert client.returncode == 0
    assert most < 200


def test_router_advertisements_are_not_listened_to(engine):
    bridge = "br-" + engine.docker("network", "create", "--ipv6", "six").stdout[:12]
    inside = engine.run_script("cat /proc/sys/net/ipv6/conf/eth0/accept_ra", "--network", "six")
    outside = Path(f"/proc/sys/net/ipv6/conf/{bridge}/accept_ra")
    assert (inside.stdout, outside.read_text()) == ("0\n", "0\n")
