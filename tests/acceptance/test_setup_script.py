"""scripts/setup does no harm. The machine is a Debian container, with Debian's real packages."""

import pytest

from acceptance.client import Client
from integration.harness import ROOT

# A unit with the name of a package's unit, which its owner has enabled, and a policy that lets
# packages start their services.
OWNERS_MACHINE = """
mkdir -p /etc/systemd/system/multi-user.target.wants && cd /etc/systemd/system
touch caddy.service && ln -s ../caddy.service multi-user.target.wants/
printf '#!/bin/sh\\nexit 0\\n' | tee /usr/sbin/policy-rc.d >/policy
chmod +x /usr/sbin/policy-rc.d
"""
LIST_ENABLED = "find /etc/systemd /etc/rc?.d -type l ! -name 'K*' ! -lname /dev/null | sort"
CONFLICTING_PACKAGE = """
mkdir -p /package/DEBIAN
printf '%s\\n' 'Package: owners-server' 'Version: 1' 'Architecture: all' 'Maintainer: nobody' \\
    'Description: none' 'Conflicts: tini' >/package/DEBIAN/control
dpkg-deb --build /package && dpkg -i /package.deb
"""
# Holds each of apt's locks until the script has said that it waits for that lock. Meanwhile it
# enables a service, as another installation would.
INSTALL_WHILE_LOCKED = """
python3 - <<'END'
import fcntl, os, subprocess
paths = "/var/lib/apt/lists/lock", "/var/lib/dpkg/lock-frontend", "/var/cache/apt/archives/lock"
locks = [open(path, "w") for path in paths]
for lock in locks:
    fcntl.lockf(lock, fcntl.LOCK_EX)
command = ["/sampan/scripts/install-packages", "tini"]
script = subprocess.Popen(command, stderr=subprocess.PIPE, text=True)
for lock in locks:
    assert any(f"waiting for apt's lock {lock.name}" in line for line in script.stderr)
    if lock.name.endswith("frontend"):
        os.symlink("/bin/true", "/etc/systemd/system/other.service")
    lock.close()
print(script.stderr.read())
assert script.wait() == 0
END
"""


@pytest.fixture
def shell(equipped_engine):
    """Return a function that runs a script in a new Debian container and returns the output."""
    client = Client("sampan", equipped_engine.host, equipped_engine.home / "client")
    start = f"docker run -d -v {ROOT}/scripts:/sampan/scripts:ro python:3-slim sleep infinity"
    container = client.run(start).split()[-1]

    def run(script, status=0):
        return client.run(f"docker exec -i {container} bash -e", stdin=script, status=status)

    yield run
    client.run(f"docker rm -f {container}")


def test_new_servers_are_neither_enabled_nor_running(shell):
    shell(OWNERS_MACHINE)
    enabled = shell(LIST_ENABLED)
    shell("/sampan/scripts/install-packages caddy nginx-light openssh-server </dev/null")
    assert "/usr/sbin/nginx" in shell("command -v nginx")
    assert shell(LIST_ENABLED) == enabled
    assert "wants/caddy.service" in enabled
    assert set(shell("cat /proc/[0-9]*/comm").split()) <= {"sleep", "bash", "cat"}
    shell("cmp /policy /usr/sbin/policy-rc.d")


def test_the_installation_waits_for_each_apt_lock(shell):
    shell(OWNERS_MACHINE)
    shell(INSTALL_WHILE_LOCKED)
    assert "Status: install ok installed" in shell("dpkg -s tini")
    assert "other.service" in shell(LIST_ENABLED)
    shell("cmp /policy /usr/sbin/policy-rc.d")


def test_a_conflict_stops_the_setup_and_removes_nothing(shell):
    shell(CONFLICTING_PACKAGE)
    output = shell("/sampan/scripts/install-packages tini </dev/null", status=1)
    assert "installing tini would remove owners-server, so nothing was installed" in output
    assert "Status: install ok installed" in shell("dpkg -s owners-server")


@pytest.mark.parametrize("script", ["setup", "package deb"])
def test_an_old_python_is_refused_before_anything_is_installed(shell, script):
    shell("echo 'import sys; sys.version_info = (3, 10, 12)' >/etc/python3.11/sitecustomize.py")
    packages = shell("dpkg -l")
    output = shell(f"/sampan/scripts/{script} </dev/null", status=1)
    assert "Sampan needs Python 3.11 or later" in output
    assert shell("dpkg -l") == packages
