"""Check the kernel's features.

As root, a probe process tries each feature (trial.py). Otherwise the kernel's configuration is read
(/proc/config.gz or /boot/config-RELEASE): a feature that is built in or a module is `ok`, though
the module may not be installed.
"""

import gzip
import json
import os
import platform
import subprocess
import sys
import tempfile
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from sampan.setup.findings import Finding, FindingStatus, get_absence_status

_PROBE_TIMEOUT_S = 60.0


@dataclass(frozen=True, slots=True)
class Feature:
    """A feature of the kernel. `key` is its name in the probe, `options` are its CONFIG_ names.

    A feature without options is in every kernel that is recent enough.
    """

    key: str
    name: str
    purpose: str
    options: tuple[str, ...]
    area: str = "engine"
    required: bool = True


_NFT_OPTIONS = ("NF_TABLES", "NFT_NAT", "NFT_MASQ", "NFT_CT")
FEATURES = (
    Feature("namespaces", "namespaces", "isolation of networks, hostnames and mounts", ("NET_NS",)),
    Feature("pids", "pid namespace", "process isolation", ("PID_NS",)),
    Feature("mounts", "mount calls", "safe bind mounts and path resolution (Linux 5.12)", ()),
    Feature("overlay", "overlay", "image layers", ("OVERLAY_FS",)),
    Feature("bridge", "bridge", "networks", ("BRIDGE",)),
    Feature("veth", "veth", "container network interfaces", ("VETH",)),
    Feature("nat", "nftables, NAT", "published ports, isolation", (*_NFT_OPTIONS, "NFT_FIB_IPV4")),
    Feature("seccomp", "seccomp", "system call filtering", ("SECCOMP_FILTER",)),
    Feature(
        "nat6",
        "NAT for IPv6",
        "networks with IPv6",
        (*_NFT_OPTIONS, "NFT_FIB_IPV6"),
        required=False,
    ),
    Feature("macvlan", "macvlan", "networks on a LAN", ("MACVLAN",), required=False),
    Feature(
        "ipvlan", "ipvlan", "networks on a LAN with one MAC address", ("IPVLAN",), required=False
    ),
    Feature("vlan", "VLAN", "macvlan and ipvlan on a VLAN", ("VLAN_8021Q",), required=False),
    Feature("vxlan", "vxlan", "overlay networks", ("VXLAN",), "swarm", required=False),
    Feature(
        "balancing",
        "numgen, reject",
        "service virtual IPs, routing mesh",
        ("NFT_NUMGEN", "NFT_REJECT"),
        "swarm",
        required=False,
    ),
)


def run_probe(directory: Path, runtime: str) -> dict[str, str]:
    """Try the features in a separate process, and return each one's error ("" if it works).

    Returns {} if the probe process itself fails. Leaves nothing in `directory`.
    """
    try:
        with tempfile.TemporaryDirectory(prefix=".sampan-setup-", dir=directory) as temp_dir:
            result = subprocess.run(
                [
                    sys.executable,
                    "-P",
                    "-m",
                    "sampan.setup.trial",
                    temp_dir,
                    *filter(None, [runtime]),
                ],
                stdin=subprocess.DEVNULL,
                capture_output=True,
                timeout=_PROBE_TIMEOUT_S,
                check=False,
            )
        probe_errors: dict[str, str] = json.loads(result.stdout)
    except (OSError, subprocess.TimeoutExpired, ValueError):
        return {}
    return probe_errors


def read_configuration(release: str = "", root: Path = Path("/")) -> dict[str, str]:
    """Return the kernel's CONFIG_ names with their values (y, m); empty if no file has them."""
    try:
        text = gzip.decompress((root / "proc/config.gz").read_bytes()).decode()
    except OSError:
        try:
            text = (root / f"boot/config-{release or platform.release()}").read_text()
        except OSError:
            return {}
    pairs = (row.removeprefix("CONFIG_").partition("=") for row in text.splitlines())
    return {key: value for key, equals, value in pairs if equals}


def check_feature(
    feature: Feature, probe_errors: Mapping[str, str], options: Mapping[str, str]
) -> Finding:
    """Evaluate a feature from `probe_errors`, or else from the kernel's config `options`.

    An absent feature is MISSING if required, else OPTIONAL. Without either source, it is UNKNOWN if
    required, else OPTIONAL; but a feature without config options is then OK.
    """
    missing = [name for name in feature.options if name not in options] if options else []
    if feature.key in probe_errors:
        error = probe_errors[feature.key]
        status = get_absence_status(required=feature.required) if error else FindingStatus.OK
        observed = error or "works"
    elif missing:
        status = get_absence_status(required=feature.required)
        observed = "not in this kernel"
    elif not feature.options:
        status = FindingStatus.OK
        observed = "assumed from the kernel version"
    elif options:
        status = FindingStatus.OK
        observed = "in this kernel's configuration"
    else:
        status = FindingStatus.UNKNOWN if feature.required else FindingStatus.OPTIONAL
        observed = "not tried"
    return Finding(
        name=feature.name,
        status=status,
        found=observed,
        why=feature.purpose,
        area=feature.area,
        fix=_suggest_fix(status, missing),
    )


def _suggest_fix(status: FindingStatus, missing: list[str]) -> str:
    """Return the fix for an unavailable feature: a kernel with the `missing` options, or root.

    Returns "" for OK, and for root if no option is missing.
    """
    if status is FindingStatus.OK:
        return ""
    if missing:
        return f"a kernel with {' '.join(f'CONFIG_{name}' for name in missing)}"
    return "run as root" if os.geteuid() else ""


def check_features(probe_errors: Mapping[str, str]) -> list[Finding]:
    """Evaluate each kernel feature from `probe_errors` and the kernel's configuration.

    An overlay error is ignored if the kernel has overlayfs; `check_disk` reports it.
    """
    options = read_configuration()
    if probe_errors.get("overlay") and "\toverlay\n" in Path("/proc/filesystems").read_text():
        # The kernel supports it; the file system doesn't.
        probe_errors = {**probe_errors, "overlay": ""}
    return [check_feature(feature, probe_errors, options) for feature in FEATURES]
