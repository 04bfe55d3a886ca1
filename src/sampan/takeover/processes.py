"""Stop and start whole engines, and remove the bridges that a stopped engine leaves behind.

An engine that is a service is also disabled, or both engines would start their containers after a
reboot. A manually started engine gets SIGTERM, and must be started manually again.
"""

import os
import re
import select
import shutil
import signal
import socket
import struct
import subprocess
from collections.abc import Iterable, Sequence
from pathlib import Path

from sampan.errors import Conflict, Unavailable
from sampan.linux import libc
from sampan.linux.net import rtmessages
from sampan.linux.net.netlink import Netlink
from sampan.setup.service import run_command
from sampan.takeover.bodies import Json

DOCKER_UNITS = ("docker.socket", "docker.service")
SAMPAN_UNITS = ("sampan.socket", "sampan.service")
_UNIT_DIRECTORIES = tuple(  # systemd.unit(5)
    Path(directory) / "systemd/system"
    for directory in ("/etc", "/run", "/usr/local/lib", "/usr/lib", "/lib")
)
_STOP_TIMEOUT_S = 120.0  # includes the time for containers to stop


class EngineStopTimeout(Unavailable):
    def __init__(self, pid: int) -> None:
        super().__init__(
            f"the engine (process {pid}) didn't exit", hint="stop it, then run this again"
        )


class DockerUnitEnabled(Conflict):
    def __init__(self, unit: str) -> None:
        super().__init__(
            f"{unit} would start Docker and its containers again at the next boot",
            hint=f"run `systemctl disable {unit}`, which stops nothing, then run this again",
        )


def find_listener_pid(path: str) -> int:
    """Return the process that listens at the socket `path`: 1 for systemd. Raises OSError."""
    with socket.socket(socket.AF_UNIX) as probe:
        probe.connect(path)
        peer = probe.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, struct.calcsize("3i"))
    return int(struct.unpack("3i", peer)[0])


def detect_init_system(pid: int, units: Sequence[str], proc: Path = Path("/proc")) -> str:
    """Return the init system that runs the process as `units`: "systemd", "openrc" or "".

    PID 1 counts as systemd, which listens for a socket-activated engine.
    """
    if pid == 1 or f"/{units[-1]}" in (proc / str(pid) / "cgroup").read_text():
        return "systemd"
    name = units[-1].partition(".")[0]
    if (Path("/run/openrc/started") / name).exists():
        return "openrc"
    return ""


def check_no_foreign_unit(path: str, units: Sequence[str], proc: Path = Path("/proc")) -> None:
    """Raise DockerUnitEnabled if the engine at `path` is an enabled unit other than `units`.

    Such a unit, for example snap's, can't be disabled by the migration. Also raises OSError.
    """
    pid = find_listener_pid(path)
    if detect_init_system(pid, units, proc):
        return
    match = re.search(
        r"/([^/\n]+\.service)$", (proc / str(pid) / "cgroup").read_text(), re.MULTILINE
    )
    if (
        match  # a manually started engine may be in sshd's or cron's cgroup
        and _query_systemctl("show", "--property=MainPID", "--value", match[1]) == str(pid)
        and _query_systemctl("is-enabled", match[1]) == "enabled"
    ):
        raise DockerUnitEnabled(match[1])


def _query_systemctl(*args: str) -> str:
    """Return the output of systemctl; "" where it isn't installed."""
    program = shutil.which("systemctl")
    if program is None:
        return ""
    result = subprocess.run([program, *args], check=False, capture_output=True, timeout=30)
    return result.stdout.decode(errors="replace").strip()


def stop_and_disable(path: str, units: Sequence[str]) -> str:
    """Stop and disable the engine at the socket `path`, and return its init system or "".

    An engine that isn't a service gets SIGTERM. Raises EngineStopTimeout, Internal, OSError.
    """
    pid = find_listener_pid(path)
    init_system = detect_init_system(pid, units)
    name = units[-1].partition(".")[0]
    if init_system == "systemd":
        run_command(["systemctl", "disable", "--now", *_find_installed(units)])
    elif init_system == "openrc":
        run_command(["rc-service", name, "stop"])
        run_command(["rc-update", "del", name])
    else:
        _terminate(pid)
    return init_system


def _find_installed(units: Sequence[str]) -> Sequence[str]:
    """Return the installed units, or all units if none is found.

    systemctl does nothing if one unit is missing, as docker.socket may be.
    """
    return [
        unit
        for unit in units
        if any((directory / unit).exists() for directory in _UNIT_DIRECTORIES)
    ] or units


def _terminate(pid: int) -> None:
    """Send SIGTERM to the process and wait for it to exit. Raises EngineStopTimeout."""
    pidfd = libc.pidfd_open(pid)
    try:
        libc.pidfd_send_signal(pidfd, signal.SIGTERM)
        if not select.select([pidfd], [], [], _STOP_TIMEOUT_S)[0]:
            raise EngineStopTimeout(pid)
    finally:
        os.close(pidfd)


def enable_and_start(init_system: str, units: Sequence[str]) -> bool:
    """Enable and start `units` with the init system `init_system`; return False if that is "".

    Raises Internal if a command fails.
    """
    name = units[-1].partition(".")[0]
    if init_system == "systemd":
        run_command(["systemctl", "enable", "--now", *_find_installed(units)])
    elif init_system == "openrc":
        run_command(["rc-update", "add", name, "default"])
        run_command(["rc-service", name, "start"])
    return bool(init_system)


def remove_bridges(networks: Iterable[Json]) -> list[str]:
    """Remove a stopped engine's unused bridges with their masquerading rules; return their names.

    Their routes would take the packets of new networks with the same subnets. The engine creates
    them again when it starts.
    """
    by_bridge = {
        get_bridge_name(network): network for network in networks if is_engine_bridge(network)
    }
    removed = []
    with Netlink() as netlink:
        links = netlink.list_links()
        used = {link.master for link in links}
        for link in links:
            if link.kind == "bridge" and link.name in by_bridge and link.index not in used:
                netlink.execute(rtmessages.delete_link(link.index))
                removed.append(link.name)
    for name in removed:
        for pool in (by_bridge[name].get("IPAM") or {}).get("Config") or []:
            _delete_masquerade_rule(pool.get("Subnet") or "", name)
    return removed


def is_engine_bridge(network: Json) -> bool:
    """Return whether the engine created the network's bridge, judging by the bridge's name.

    A bridge with a custom name may belong to the host; the recreated network finds it by that name.
    """
    return network["Driver"] == "bridge" and get_bridge_name(network).startswith(
        ("docker0", "sampan", f"br-{network['Id'][:12]}")
    )


def get_bridge_name(network: Json) -> str:
    """Return the name of the bridge device of a network, given its `inspect` response."""
    options = network.get("Options") or {}
    return str(options.get("com.docker.network.bridge.name") or f"br-{network['Id'][:12]}")


def _delete_masquerade_rule(subnet: str, bridge: str) -> None:
    """Delete dockerd's rule for a removed bridge, ignoring failures.

    The rule would rewrite the source addresses in our network.
    """
    program = shutil.which("ip6tables" if ":" in subnet else "iptables")
    if program is None or not subnet:
        return
    rule = ["POSTROUTING", "-s", subnet, "!", "-o", bridge, "-j", "MASQUERADE"]
    subprocess.run(
        [program, "-w", "-t", "nat", "-D", *rule], check=False, capture_output=True, timeout=30
    )
