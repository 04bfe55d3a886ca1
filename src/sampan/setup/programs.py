"""Check which programs and libraries are installed, and in which versions."""

import ctypes
import re
import ssl
import subprocess
from collections.abc import Sequence
from pathlib import Path

from sampan.lib import needs
from sampan.lib.files.linkage import is_static
from sampan.lib.needs import HostDependency
from sampan.setup.findings import Finding, FindingStatus, rate_absence

_ASK_S = 10.0
_VERSION = re.compile(r"\d+(?:\.\d+)+")
_ASKING = {
    "ssh": "-V",
    "caddy": "version",
    "etcdctl": "version",
    "etcdutl": "version",
    "restic": "version",
}
# The oldest versions that are known to work.
OLDEST = {"crun": (1, 8), "runc": (1, 1), "etcd": (3, 4)}


def _read_version(path: str) -> str:
    """Run the program and return its version number; "" if it prints none."""
    program = path.rpartition("/")[2]
    try:
        done = subprocess.run(
            [path, _ASKING.get(program, "--version")],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=_ASK_S,
            check=False,
            env={"PATH": "/usr/bin:/bin", "ETCDCTL_API": "3"},
        )
    except (OSError, subprocess.TimeoutExpired):
        return ""
    match = _VERSION.search((done.stdout + done.stderr).decode(errors="replace"))
    return match[0] if match else ""


def is_too_old(program: str, said: str) -> bool:
    """Return whether `version` is below the program's oldest supported one."""
    return bool(said) and tuple(map(int, said.split(".")[:2])) < OLDEST.get(program, (0, 0))


def check_programs(
    family: str, wanted: Sequence[HostDependency] = needs.DEPENDENCIES
) -> list[Finding]:
    """Check the needed programs and libraries; `package_manager` selects the install command."""
    return [_check_program(need, family) for need in wanted]


def _check_program(need: HostDependency, family: str) -> Finding:
    there, observed = find_installed(need)
    command = needs.make_install_command([need], family)
    return Finding(
        name=need.name,
        status=FindingStatus.OK if there else rate_absence(required=need.required),
        found=observed,
        why=need.purpose,
        area=need.area,
        remedy="" if there else " ".join(command),
        need=None if there else need,
    )


def find_installed(need: HostDependency) -> tuple[bool, str]:
    """Return whether a usable version is installed, and a description of what was found."""
    if need is needs.CERTIFICATES:
        count = ssl.create_default_context().cert_store_stats()["x509_ca"]
        return count > 0, f"{count} CAs" if count else "none trusted"
    if need.library:
        try:
            ctypes.CDLL(need.library)
        except OSError:
            return False, "not installed"
        return True, need.library
    path = need.find()
    if not path:
        return False, "not installed"
    if need is needs.BUSYBOX and not is_static(Path(path)):
        return False, "not statically linked"
    program = path.rpartition("/")[2]
    # Few of these print one.
    said = "" if need in needs.ROOTLESS_DEPENDENCIES else _read_version(path)
    if is_too_old(program, said):
        least = ".".join(map(str, OLDEST[program]))
        return False, f"{program} {said}, older than {least}"
    return True, f"{program} {said}".strip()
