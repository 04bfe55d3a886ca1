"""Try the kernel's features in a separate process with namespaces of its own.

    python -m sampan.setup.trial FOLDER [RUNTIME]     {"overlay": "", "vxlan": "why it failed", ...}

An empty text means that the feature works. The probe uses the engine's own calls and rules: mounts
below FOLDER (on the data root's file system), links, nftables rules, and a container of the host's
files by RUNTIME. Mounts, links and rules disappear when the process exits; the caller removes
FOLDER. The kernel may load modules, as it would for the engine, and the default AppArmor profile
remains loaded.

An unprivileged account tries them as a rootless engine would.

The order matters: the mount and network namespaces come first, and the seccomp filter last.
"""

import ctypes
import errno
import json
import os
import struct
import subprocess
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path

from sampan.errors import SampanError
from sampan.linux import libc, mounts, namespaces
from sampan.linux.beneath import open_beneath
from sampan.linux.cgroup_mounts import HierarchyMounts
from sampan.linux.cgroups import CgroupLayout
from sampan.linux.net import rtmessages as rt
from sampan.linux.net import rtneigh
from sampan.linux.net.netlink import Netlink
from sampan.linux.net.nfmessages import commit
from sampan.linux.net.nft import Nft
from sampan.linux.privileges import read_privileges
from sampan.linux.sysctl import write_sysctl
from sampan.network.overlay.model import MeshPort, OverlayService
from sampan.network.overlay.rules import render_mesh_table
from sampan.network.overlay.vip_rules import make_full_table
from sampan.network.ports.ruleset import IPV4, IPV6, render_table
from sampan.runtime import rootless
from sampan.runtime.sealed_programs import SealedPrograms
from sampan.runtime.spec import apparmor
from sampan.runtime.spec.supported_limits import find_unsupported

# <linux/sched.h>
_CLONE_NEWCGROUP = 0x02000000
_CLONE_NEWUTS = 0x04000000
_CLONE_NEWIPC = 0x08000000
_CLONE_NEWPID = 0x20000000
# <linux/prctl.h>, <linux/seccomp.h>
_NO_NEW_PRIVS = 38
_SECCOMP = 22
_FILTER = 2
_ALLOW_ALL = struct.pack("=HBBI", 0x06, 0, 0, 0x7FFF0000)  # BPF: return SECCOMP_RET_ALLOW
_TABLE = "sampan_trial"
_CONTAINER_TIMEOUT_S = 20.0
_MAC = "02:00:00:00:00:01"


def enter_namespaces() -> None:
    """Move this process into new mount, network, UTS and IPC namespaces; try a cgroup one.

    An unprivileged user first enters a user namespace, and skips the cgroup namespace. All mounts
    become private.
    """
    if os.geteuid():
        rootless.create_namespaces()
    is_rootless = read_privileges().is_rootless
    libc.unshare(libc.CLONE_NEWNS | libc.CLONE_NEWNET)
    libc.mount("", "/", "", libc.MS_PRIVATE | libc.MS_REC)
    for kind in (_CLONE_NEWUTS, _CLONE_NEWIPC):
        libc.unshare(kind)
    if is_rootless:  # it couldn't leave the cgroup namespace again
        return
    # Only probe the cgroup namespace, then return: /sys/fs/cgroup is mounted for the original
    # namespace, so a runtime in another one wouldn't find the cgroups that it creates.
    original_fd = os.open("/proc/self/ns/cgroup", os.O_RDONLY | os.O_CLOEXEC)
    try:
        libc.unshare(_CLONE_NEWCGROUP)
        libc.setns(original_fd, _CLONE_NEWCGROUP)
    finally:
        os.close(original_fd)


def try_mount_calls(directory: Path) -> None:
    """Try read-only binds (mount_setattr, Linux 5.12) and confined paths (openat2, 5.6)."""
    source = directory / "source"
    target = directory / "target"
    source.mkdir()
    target.mkdir()
    mounts.bind(source, target, readonly=True)
    try:
        os.close(open_beneath(directory, "/target/..", os.O_PATH))
        (target / "file").touch()
    except OSError as error:
        if error.errno != errno.EROFS:
            raise
    else:
        raise OSError(errno.EINVAL, "a read-only bind mount is writable")
    finally:
        mounts.unmount(target)


def try_overlay(scratch: Path) -> None:
    """Mount an overlay and check that deleted files stay deleted (needs d_type and xattrs)."""
    lower, upper, work, merged = (scratch / name for name in ("lower", "upper", "work", "merged"))
    for directory in (lower, upper, work, merged, lower / "dir"):
        directory.mkdir()
    (lower / "file").touch()
    options = read_privileges().overlay_options
    overlay = mounts.describe_overlay([lower], upper=upper, work=work, options=options)
    mounts.mount_one(overlay, merged)
    try:
        (merged / "file").unlink()
        (merged / "dir").rmdir()
        (merged / "dir").mkdir()
        if os.listdir(merged) != ["dir"]:  # noqa: PTH208 - the names are the point
            raise OSError(errno.EOPNOTSUPP, "the file system doesn't show whiteouts (d_type)")
    finally:
        mounts.unmount(merged)


def try_veth(netlink: Netlink) -> None:
    """Test the kernel's support for veth pairs by adding one to the probe's bridge."""
    master = netlink.get_link("trial0").index
    netlink.execute(*rt.create_veth_pair("trial1", "trial2"))
    netlink.execute(rt.set_master(netlink.get_link("trial1").index, master))
    netlink.execute(rt.set_bridge_port("trial1", hairpin=True))


def try_vxlan(netlink: Netlink) -> None:
    """Test the kernel's support for VXLAN by adding a device to the probe's bridge."""
    master = netlink.get_link("trial0").index
    tunnel = rtneigh.Vxlan("trial3", 4097, "127.0.0.1", 4789, master, 1450)
    netlink.execute(rtneigh.create_vxlan(tunnel))


def try_interface(kind: str, netlink: Netlink) -> None:
    """Create and delete a macvlan, ipvlan or VLAN interface on an end of the veth pair."""
    parent = netlink.get_link("trial2").index
    with namespaces.CURRENT_NETNS.open() as netns:
        child = rt.ChildLink("trial4", parent, netns.fileno())
        requests = {
            "macvlan": rt.create_macvlan(child, _MAC),
            "ipvlan": rt.create_ipvlan(child),
            "vlan": rt.create_vlan("trial4", parent, 7),
        }
        netlink.execute(requests[kind])
    netlink.delete_link("trial4")  # it would block the next kind


def try_nat() -> None:
    """Test IPv4 NAT by loading our nftables table and turning on forwarding."""
    with Nft() as nft:
        nft.run(render_table(IPV4, _TABLE))
        nft.run(f"add element ip {_TABLE} ports {{ tcp . 80 : 10.0.0.2 . 80 }}\n")
    write_sysctl("net/ipv4/ip_forward", "1")
    write_sysctl("net/ipv4/conf/all/route_localnet", "1")


def try_nat6() -> None:
    """Test IPv6 NAT by loading our nftables table and turning on forwarding."""
    with Nft() as nft:
        nft.run(render_table(IPV6, _TABLE))
    write_sysctl("net/ipv6/conf/all/forwarding", "1")


def try_balancing() -> None:
    """Load the nftables rules that spread a swarm's connections over tasks."""
    backends = ("10.0.0.2", "10.0.0.3")
    services = [
        OverlayService(name="served", vip="10.0.0.9", backends=backends),
        OverlayService(name="unserved", vip="10.0.0.8"),
    ]
    port = MeshPort(proto="tcp", published=8080, target=80, backends=backends)
    commit(make_full_table(4097, services))
    with Nft() as nft:
        nft.run(render_mesh_table("trial0", [port]))


def try_container(directory: Path, runtime: str) -> None:
    """Signal a child process in a container, after mounting the cgroups that the engine would.

    Raises OSError with the runtime's last error line, and TimeoutExpired.
    """
    HierarchyMounts().mount_missing()
    bundle = directory / "bundle"
    (bundle / "rootfs").mkdir(parents=True)
    libc.mount("/", bundle / "rootfs", "", libc.MS_BIND | libc.MS_REC)
    name = f"sampan-setup-{os.getpid()}"
    (bundle / "config.json").write_text(json.dumps(_render_config(name)))
    # The container's AppArmor label depends on whether the runtime runs from a sealed copy.
    programs = SealedPrograms()
    sealed_fd = programs.find_sealed_fd(runtime)
    try:
        result = subprocess.run(
            [runtime, "--root", str(directory / "state"), "run", "--bundle", str(bundle), name],
            executable=runtime if sealed_fd is None else f"/proc/self/fd/{sealed_fd}",
            pass_fds=() if sealed_fd is None else (sealed_fd,),
            env={"PATH": os.environ.get("PATH", "/usr/sbin:/usr/bin:/sbin:/bin")},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            timeout=_CONTAINER_TIMEOUT_S,
            check=False,
        )
    finally:
        programs.close()
        mounts.unmount(bundle / "rootfs", lazy=True)
    if result.returncode:
        lines = result.stderr.decode(errors="replace").strip().splitlines()
        raise OSError(errno.EIO, lines[-1] if lines else f"status {result.returncode}")


def _render_config(name: str) -> dict[str, object]:
    """Return the OCI config of a test container in the cgroup `name`, and load its profile."""
    kinds = ("pid", "mount", "ipc", "uts", "network")
    unsupported = find_unsupported(CgroupLayout.detect())  # the engine leaves these out, too
    limits = {"Memory": ("memory", {"limit": 64 << 20}), "PidsLimit": ("pids", {"limit": 100})}
    resources = dict(limit for field, limit in limits.items() if field not in unsupported)
    cgroup_settings = {"cgroupsPath": f"/{name}", "resources": resources}
    has_apparmor = apparmor.is_enabled() and not read_privileges().is_rootless
    profile = apparmor.prepare_profile(None, privileged=False, supported=has_apparmor)
    return {
        "ociVersion": "1.0.0",
        "process": {
            "user": {"uid": 0, "gid": 0},
            "args": ["sh", "-c", "sleep 60 & kill $!"],
            "env": ["PATH=/usr/bin:/bin"],
            "cwd": "/",
            **({"apparmorProfile": profile} if profile else {}),
        },
        "root": {"path": "rootfs", "readonly": True},
        "mounts": [
            {"destination": "/proc", "type": "proc", "source": "proc"},
            {"destination": "/dev", "type": "tmpfs", "source": "tmpfs"},
        ],
        "linux": {
            "namespaces": [{"type": kind} for kind in kinds],
            # A user namespace may have no limits.
            **({} if read_privileges().ids else cgroup_settings),
        },
    }


def try_seccomp() -> None:
    """Permanently install a seccomp filter that allows all system calls."""
    prctl = ctypes.CDLL(None, use_errno=True).prctl
    code = ctypes.create_string_buffer(_ALLOW_ALL)

    class Program(ctypes.Structure):
        _fields_ = (("length", ctypes.c_ushort), ("filter", ctypes.c_void_p))

    program = Program(1, ctypes.addressof(code))
    if prctl(_NO_NEW_PRIVS, 1, 0, 0, 0) or prctl(_SECCOMP, _FILTER, ctypes.byref(program)):
        raise OSError(ctypes.get_errno(), "the kernel rejects seccomp filters")


def _list_steps(directory: Path, runtime: str, netlink: Netlink) -> dict[str, Callable[[], None]]:
    """Return the feature probes by name, in execution order; `container` needs a `runtime`."""
    return {
        "mounts": partial(try_mount_calls, directory),
        "overlay": partial(try_overlay, directory),
        "bridge": partial(netlink.execute, rt.set_up(1), rt.create_bridge("trial0", mac=_MAC)),
        "veth": partial(try_veth, netlink),
        "vxlan": partial(try_vxlan, netlink),
        "macvlan": partial(try_interface, "macvlan", netlink),
        "ipvlan": partial(try_interface, "ipvlan", netlink),
        "vlan": partial(try_interface, "vlan", netlink),
        "nat": try_nat,
        "nat6": try_nat6,
        "balancing": try_balancing,
        **({"container": partial(try_container, directory, runtime)} if runtime else {}),
        "pids": partial(libc.unshare, _CLONE_NEWPID),
        "seccomp": try_seccomp,
    }


def run_step(step: Callable[[], None]) -> str:
    """Run the step and return why it failed; "" if it works."""
    try:
        step()
    except OSError as error:
        return error.strerror or str(error)
    except SampanError as error:
        return " ".join(error.message.split())
    except subprocess.TimeoutExpired:
        return "timed out"
    return ""


def run(directory: Path, runtime: str) -> dict[str, str]:
    """Try all features, and return each one's error ("" if it works).

    If the namespaces can't be entered, nothing else is tried.
    """
    results = {"namespaces": run_step(enter_namespaces)}
    if results["namespaces"]:
        return results  # further steps would modify the host
    with Netlink() as netlink:
        for name, step in _list_steps(directory, runtime, netlink).items():
            results[name] = run_step(step)
    return results


if __name__ == "__main__":
    sys.stdout.write(json.dumps(run(Path(sys.argv[1]), (*sys.argv[2:], "")[0])))
