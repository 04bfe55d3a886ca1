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

from sampan.setup.findings import Finding, FindingStatus, rate_absence

_TRIAL_S = 60.0


@dataclass(frozen=True, slots=True)
class Feature:
    """A feature of the kernel. `key` is its name in the probe, `options` are its CONFIG_ names.

    A feature without options is in every kernel that is recent enough.
    """

    key: str
    name: str
    why: str
    options: tuple[str, ...]
    area: str = "engine"
    required: bool = True


_NFT = ("NF_TABLES", "NFT_NAT", "NFT_MASQ", "NFT_CT")
FEATURES = (
    Feature("namespaces", "namespaces", "isolation of networks, hostnames and mounts", ("NET_NS",)),
    Feature("pids", "pid namespace", "process isolation", ("PID_NS",)),
    Feature("mounts", "mount calls", "safe bind mounts and path resolution (Linux 5.12)", ()),
    Feature("overlay", "overlay", "image layers", ("OVERLAY_FS",)),
    Feature("bridge", "bridge", "networks", ("BRIDGE",)),
    Feature("veth", "veth", "container network interfaces", ("VETH",)),
    Feature("nat", "nftables, NAT", "published ports, isolation", (*_NFT, "NFT_FIB_IPV4")),
    Feature("seccomp", "seccomp", "system call filtering", ("SECCOMP_FILTER",)),
    Feature("nat6", "NAT for IPv6", "networks with IPv6", (*_NFT, "NFT_FIB_IPV6"), required=False),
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


def run_trial(folder: Path, runtime: str) -> dict[str, str]:
    """Try the features in a separate process, and return each one's error ("" if it works).

    Returns {} if the probe process itself fails. Leaves nothing in `folder`.
    """
    try:
        with tempfile.TemporaryDirectory(prefix=".sampan-setup-", dir=folder) as place:
            done = subprocess.run(
                [sys.executable, "-P", "-m", "sampan.setup.trial", place, *filter(None, [runtime])],
                stdin=subprocess.DEVNULL,
                capture_output=True,
                timeout=_TRIAL_S,
                check=False,
            )
        answers: dict[str, str] = json.loads(done.stdout)
    except (OSError, subprocess.TimeoutExpired, ValueError):
        return {}
    return answers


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
    feature: Feature, answers: Mapping[str, str], options: Mapping[str, str]
) -> Finding:
    """Evaluate a feature from `probe_errors`, or else from the kernel's config `options`."""
    absent = [name for name in feature.options if name not in options] if options else []
    if feature.key in answers:
        said = answers[feature.key]
        status = rate_absence(required=feature.required) if said else FindingStatus.OK
        observed = said or "works"
    elif absent:
        status = rate_absence(required=feature.required)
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
        why=feature.why,
        area=feature.area,
        remedy=_suggest_remedy(status, absent),
    )


def _suggest_remedy(status: FindingStatus, absent: list[str]) -> str:
    """Return the fix for an unavailable feature: a kernel with the `missing` options, or root."""
    if status is FindingStatus.OK:
        return ""
    if absent:
        return f"a kernel with {' '.join(f'CONFIG_{name}' for name in absent)}"
    return "run as root" if os.geteuid() else ""


def check_features(answers: Mapping[str, str]) -> list[Finding]:
    """Evaluate each kernel feature from `probe_errors` and the kernel's configuration."""
    options = read_configuration()
    if answers.get("overlay") and "\toverlay\n" in Path("/proc/filesystems").read_text():
        answers = {**answers, "overlay": ""}  # the kernel supports it; the file system doesn't
    return [check_feature(feature, answers, options) for feature in FEATURES]
