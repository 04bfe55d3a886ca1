"""The one list of the programs and libraries that Sampan needs, with their distribution packages.

Code that finds one missing raises its own error with the entry's `hint`, and `sampan
setup` checks all `DEPENDENCIES`. scripts/setup runs before Python is installed, so it repeats the
Debian packages of the `installed_by_setup` entries, and a test compares the two lists.

Packages are listed by family of distributions, named after its package manager: apt (Debian,
Ubuntu), dnf (Fedora and relatives), apk (Alpine). A family without an entry has no such package.
"""

import shutil
import sys
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

OS_RELEASE = Path("/etc/os-release")
_FAMILIES = {
    "debian": "apt",
    "ubuntu": "apt",
    "fedora": "dnf",
    "rhel": "dnf",
    "centos": "dnf",
    "alpine": "apk",
}
_INSTALL_COMMANDS = {
    "apt": ("apt-get", "install", "-y", "--no-install-recommends"),
    "dnf": ("dnf", "install", "-y"),
    "apk": ("apk", "add"),
}


def find_program(name: str) -> str | None:
    """Return the path of a program that Sampan's package includes, or else of one in PATH."""
    return shutil.which(name, path=f"{sys.prefix}/libexec/sampan") or shutil.which(name)


@dataclass(frozen=True, slots=True)
class HostDependency:
    """A required program or library. The first of `programs` that is found is used."""

    name: str
    purpose: str
    packages: Mapping[str, str] = field(default_factory=dict)
    programs: tuple[str, ...] = ()
    library: str = ""
    area: str = "engine"
    required: bool = False  # without it no engine runs
    installed_by_setup: bool = False  # scripts/setup installs it

    def find(self) -> str:
        """Return the program's path, or "" if it isn't installed."""
        return next(filter(None, map(find_program, self.programs)), "")

    def hint(self, os_release_path: Path = OS_RELEASE) -> str:
        """Return "install it: COMMAND" for this distribution, or else "install NAME"."""
        command = make_install_command([self], find_package_manager(os_release_path))
        return f"install it: {' '.join(command)}" if command else f"install {self.name}"


def _map_same_package(name: str) -> dict[str, str]:
    """Map each package manager (apt, dnf, apk) to the same package name."""
    return {"apt": name, "dnf": name, "apk": name}


RUNTIME = HostDependency(
    "crun",
    "OCI runtime: starts containers (runc also works, but takes twice as long)",
    _map_same_package("crun"),
    programs=("crun", "runc"),
    required=True,
    installed_by_setup=True,
)
NFTABLES = HostDependency(
    "libnftables",
    "published ports, NAT and isolation",
    {"apt": "libnftables1", "dnf": "nftables", "apk": "nftables"},
    library="libnftables.so.1",
    required=True,
    installed_by_setup=True,
)
NFT = HostDependency(
    "nft",
    "inspecting firewall rules manually",
    _map_same_package("nftables"),
    programs=("nft",),
    installed_by_setup=True,
)
SECCOMP = HostDependency(
    "libseccomp",
    "compiles seccomp filters once instead of at each start",
    {"apt": "libseccomp2", "dnf": "libseccomp", "apk": "libseccomp"},
    library="libseccomp.so.2",
)
INIT = HostDependency(
    "tini",
    "run --init",
    _map_same_package("tini"),
    programs=("docker-init", "tini-static", "tini"),
    installed_by_setup=True,
)
CERTIFICATES = HostDependency(
    "ca-certificates",
    "HTTPS connections to registries",
    _map_same_package("ca-certificates"),
    installed_by_setup=True,
)
PS = HostDependency(
    "ps",
    "docker top",
    {"apt": "procps", "dnf": "procps-ng", "apk": "procps-ng"},
    programs=("ps",),
)
APPARMOR_PARSER = HostDependency(
    "apparmor_parser",
    "confines containers where the kernel has AppArmor",
    {"apt": "apparmor", "apk": "apparmor"},
    programs=("apparmor_parser",),
)
JOURNALCTL = HostDependency(
    "journalctl",
    "reading logs of the journald driver (part of systemd)",
    programs=("journalctl",),
)
GIT = HostDependency(
    "git",
    "builds from git repositories",
    _map_same_package("git"),
    programs=("git",),
    area="builds, hub",
)
SSH = HostDependency(
    "ssh",
    "git repositories over SSH, keys for build --ssh",
    {"apt": "openssh-client", "dnf": "openssh-clients", "apk": "openssh-client"},
    programs=("ssh",),
    area="builds, hub",
)
ETCD = HostDependency(
    "etcd",
    "a swarm manager's store (unless an external etcd is used)",
    {"apt": "etcd-server", "dnf": "etcd", "apk": "etcd"},
    programs=("etcd",),
    area="swarm",
    installed_by_setup=True,
)
ETCD_RESTORE = HostDependency(
    "etcdctl",
    "restoring a backup of the store",
    {"apt": "etcd-client", "dnf": "etcd", "apk": "etcd-ctl"},
    programs=("etcdutl", "etcdctl"),
    area="swarm",
    installed_by_setup=True,
)
SETPRIV = HostDependency(
    "setpriv",
    "stops a manager's etcd with the engine; runs Caddy without root",
    {"apt": "util-linux", "dnf": "util-linux", "apk": "setpriv"},
    programs=("setpriv",),
    area="swarm",
)
RESTIC = HostDependency(
    "restic",
    "sampan backup and sampan restore",
    _map_same_package("restic"),
    programs=("restic",),
    area="backups",
)
CADDY = HostDependency(
    "caddy",
    "domains with HTTPS (the label org.sampan.domain)",
    _map_same_package("caddy"),
    programs=("caddy",),
    area="domains",
)
APPRISE = HostDependency(
    "apprise",
    "alerts by email, ntfy, Slack, Telegram and others (not needed for webhooks)",
    _map_same_package("apprise"),
    programs=("apprise",),
    area="alerts",
)
MMDEBSTRAP = HostDependency(
    "mmdebstrap",
    "stand-in images when no registry is reachable (scripts/offline-images)",
    {"apt": "mmdebstrap"},
    programs=("mmdebstrap",),
    area="stand-ins",
    installed_by_setup=True,
)
BUSYBOX = HostDependency(
    "busybox",
    "sampan debug, and stand-in images (must be statically linked)",
    {"apt": "busybox-static", "dnf": "busybox", "apk": "busybox-static"},
    programs=("busybox.static", "busybox"),
    installed_by_setup=True,
)

EMULATORS = HostDependency(
    "qemu-user-static",
    "emulates other CPU architectures, to run images for another platform",
    {"apt": "qemu-user-static", "dnf": "qemu-user-static"},
    programs=("qemu-aarch64-static", "qemu-x86_64-static", "qemu-aarch64", "qemu-x86_64"),
)
UIDMAP = HostDependency(
    "newuidmap",
    "gives a rootless engine the account's subordinate ids",
    {"apt": "uidmap", "dnf": "shadow-utils", "apk": "shadow-subids"},
    programs=("newuidmap",),
    area="rootless",
    required=True,
)
ROOTLESS_NETWORK = HostDependency(
    "pasta",
    "outbound networking for a rootless engine's containers (slirp4netns also works)",
    _map_same_package("passt"),
    programs=("pasta", "slirp4netns"),
    area="rootless",
    required=True,
)

ROOTLESS_DEPENDENCIES = (UIDMAP, ROOTLESS_NETWORK)
DEPENDENCIES = (
    RUNTIME,
    NFTABLES,
    SECCOMP,
    INIT,
    CERTIFICATES,
    PS,
    BUSYBOX,
    APPARMOR_PARSER,
    JOURNALCTL,
    EMULATORS,
    NFT,
    GIT,
    SSH,
    ETCD,
    ETCD_RESTORE,
    SETPRIV,
    RESTIC,
    CADDY,
    APPRISE,
    MMDEBSTRAP,
)


def find_package_manager(os_release_path: Path = OS_RELEASE) -> str:
    """Return this distribution's package manager by os-release(5): apt, dnf, apk or ""."""
    try:
        lines = os_release_path.read_text().splitlines()
    except OSError:
        return ""
    os_release = {
        key: value.strip("\"'") for key, _, value in (line.partition("=") for line in lines)
    }
    distro_ids = [os_release.get("ID", ""), *os_release.get("ID_LIKE", "").split()]
    return next((_FAMILIES[distro_id] for distro_id in distro_ids if distro_id in _FAMILIES), "")


def list_packages(dependencies: Iterable[HostDependency], package_manager: str) -> list[str]:
    """Return the names of the dependencies' packages, each once, in order."""
    packages = (dependency.packages.get(package_manager, "") for dependency in dependencies)
    return list(dict.fromkeys(filter(None, packages)))


def make_install_command(dependencies: Iterable[HostDependency], package_manager: str) -> list[str]:
    """Return the command that installs the dependencies; it is empty if no package is known."""
    names = list_packages(dependencies, package_manager)
    return [*_INSTALL_COMMANDS[package_manager], *names] if names else []
