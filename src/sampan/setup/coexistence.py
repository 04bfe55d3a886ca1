"""Check for other engines on the machine, for a free socket and subnet, and for a firewall."""

import os
import socket
from collections.abc import Sequence
from pathlib import Path

from sampan.errors import NotFound
from sampan.linux.net.netlink import Netlink
from sampan.linux.net.rtroutes import Net
from sampan.network.ipam import choose_subnet
from sampan.network.model import DEFAULT_ADDRESS_POOLS
from sampan.network.ports import exposure
from sampan.setup.findings import Finding, FindingStatus

_NET_CLASS_DIRECTORY = Path("/sys/class/net")
_SOCKETS = {
    "dockerd": Path("/run/docker.sock"),
    "containerd": Path("/run/containerd/containerd.sock"),
    "podman": Path("/run/podman/podman.sock"),
}
_BRIDGES = {"docker0": "dockerd", "podman0": "podman", "cni0": "Kubernetes"}


def check_coexistence(address: str, bridge: str) -> list[Finding]:
    """Check the engine's socket `address`, other engines, and a subnet for `bridge`.

    The first two findings are always OK. As root, also checks whether published ports bypass the
    firewall.
    """
    is_running = is_listening(Path(address.removeprefix("unix://")))
    with Netlink() as netlink:
        claimed = netlink.list_routed_subnets()
    listener = f"{address}: {'an engine is listening' if is_running else 'free'}"
    others = ", ".join(find_engines()) or "none"
    explanation = "they can run alongside this engine: nothing is shared"
    return [
        Finding(
            name="socket", status=FindingStatus.OK, found=listener, why="where clients connect"
        ),
        Finding(name="other engines", status=FindingStatus.OK, found=others, why=explanation),
        check_subnets(claimed, has_subnet=is_running or (_NET_CLASS_DIRECTORY / bridge).exists()),
        *([] if os.geteuid() else _check_firewall()),
    ]


def _check_firewall() -> list[Finding]:
    """Return an OPTIONAL finding if published ports bypass the host's firewall, else [].

    Also returns [] if the firewall can't be read.
    """
    try:
        firewall = exposure.describe_exposure()
    except OSError:  # a kernel without nftables has its own finding
        return []
    status = FindingStatus.OPTIONAL
    purpose = "blocks unauthorized access to containers"
    finding = Finding(
        name="firewall", status=status, found=firewall, why=purpose, fix=exposure.EXPOSURE_HINT
    )
    return [finding] if firewall else []


def is_listening(path: Path) -> bool:
    """Return whether a server listens at a unix socket; also true if access is denied."""
    with socket.socket(socket.AF_UNIX) as probe:
        probe.settimeout(1.0)
        try:
            probe.connect(str(path))
        except PermissionError:
            return True
        except OSError:
            return False
        return True


def find_engines(links: Path = _NET_CLASS_DIRECTORY) -> list[str]:
    """Return the other engines that are running or have left a bridge.

    A symlinked socket is ignored: it points to Podman, or to this engine after a migration.
    """
    engines = [
        name for name, path in _SOCKETS.items() if not path.is_symlink() and is_listening(path)
    ]
    engines += [
        f"{name} (its bridge {bridge})"
        for bridge, name in _BRIDGES.items()
        if name not in engines and (links / bridge).exists()
    ]
    return engines


def check_subnets(claimed: Sequence[Net], *, has_subnet: bool) -> Finding:
    """Report whether a default address pool has a subnet outside `claimed`.

    The finding is MISSING if none has, unless this engine already `has_subnet`.
    """
    try:
        observed = f"free range in {choose_subnet(DEFAULT_ADDRESS_POOLS, claimed)}"
        is_ok = True
    except NotFound:
        observed = "this machine's routes overlap all default pools"
        is_ok = has_subnet
    return Finding(
        name="subnets",
        status=FindingStatus.OK if is_ok else FindingStatus.MISSING,
        found=observed,
        why="container IP addresses",
        fix="" if is_ok else "--bip and --default-address-pool with a free range",
    )
