"""Check which programs and libraries are installed, and in which versions."""

import ctypes
import re
import ssl
import subprocess
from collections.abc import Sequence
from pathlib import Path

from sampan.lib import dependencies
from sampan.lib.dependencies import HostDependency
from sampan.lib.files.linkage import is_static
from sampan.setup.findings import Finding, FindingStatus, get_absence_status

_VERSION_TIMEOUT_S = 10.0
_VERSION_PATTERN = re.compile(r"\d+(?:\.\d+)+")
_VERSION_ARGS = {
    "ssh": "-V",
    "caddy": "version",
    "etcdctl": "version",
    "etcdutl": "version",
    "restic": "version",
}
# The oldest versions that are known to work.
MIN_VERSIONS = {"crun": (1, 8), "runc": (1, 1), "etcd": (3, 4)}


def _read_version(path: str) -> str:
    """Run the program and return its version number; "" if it prints none or can't be run."""
    program = path.rpartition("/")[2]
    try:
        result = subprocess.run(
            [path, _VERSION_ARGS.get(program, "--version")],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=_VERSION_TIMEOUT_S,
            check=False,
            env={"PATH": "/usr/bin:/bin", "ETCDCTL_API": "3"},
        )
    except (OSError, subprocess.TimeoutExpired):
        return ""
    match = _VERSION_PATTERN.search((result.stdout + result.stderr).decode(errors="replace"))
    return match[0] if match else ""


def is_too_old(program: str, version: str) -> bool:
    """Return whether `version` is below the program's minimum; false if either is unknown."""
    return bool(version) and tuple(map(int, version.split(".")[:2])) < MIN_VERSIONS.get(
        program, (0, 0)
    )


def check_programs(
    package_manager: str, required: Sequence[HostDependency] = dependencies.DEPENDENCIES
) -> list[Finding]:
    """Check the needed programs and libraries; `package_manager` selects the install command."""
    return [_check_program(dependency, package_manager) for dependency in required]


def _check_program(dependency: HostDependency, package_manager: str) -> Finding:
    """Report a dependency; if it is unusable, the fix is its install command.

    It is then MISSING if required, else OPTIONAL.
    """
    is_installed, observed = find_installed(dependency)
    command = dependencies.make_install_command([dependency], package_manager)
    return Finding(
        name=dependency.name,
        status=FindingStatus.OK
        if is_installed
        else get_absence_status(required=dependency.required),
        found=observed,
        why=dependency.purpose,
        area=dependency.area,
        fix="" if is_installed else " ".join(command),
        dependency=None if is_installed else dependency,
    )


def find_installed(dependency: HostDependency) -> tuple[bool, str]:
    """Return whether a usable version is installed, and a description of what was found.

    A library must load, a program must not be too old, BusyBox must be static, and the certificate
    store must have a CA.
    """
    if dependency is dependencies.CERTIFICATES:
        count = ssl.create_default_context().cert_store_stats()["x509_ca"]
        return count > 0, f"{count} CAs" if count else "none trusted"
    if dependency.library:
        try:
            ctypes.CDLL(dependency.library)
        except OSError:
            return False, "not installed"
        return True, dependency.library
    path = dependency.find()
    if not path:
        return False, "not installed"
    if dependency is dependencies.BUSYBOX and not is_static(Path(path)):
        return False, "not statically linked"
    program = path.rpartition("/")[2]
    # Few of the rootless dependencies print a version.
    version = "" if dependency in dependencies.ROOTLESS_DEPENDENCIES else _read_version(path)
    if is_too_old(program, version):
        minimum = ".".join(map(str, MIN_VERSIONS[program]))
        return False, f"{program} {version}, older than {minimum}"
    return True, f"{program} {version}".strip()
