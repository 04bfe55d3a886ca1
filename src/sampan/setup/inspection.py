"""Run all checks of `sampan setup` for an engine, a hub and a swarm.

The checks change nothing: features are tried by a separate process, in namespaces that are
destroyed when it exits.
"""

import os
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from sampan.lib import dependencies
from sampan.linux.cgroups import CgroupLayout
from sampan.linux.mountinfo import find_mount
from sampan.linux.privileges import NESTING_HINT, read_privileges
from sampan.setup import account, cgroups, coexistence, kernel, machine, programs
from sampan.setup.findings import Finding, FindingStatus, can_engine_run


@dataclass(frozen=True, slots=True)
class EngineLocations:
    """The data root, socket address and default bridge that the engine would use."""

    data_root: Path
    address: str
    bridge: str


def inspect_host(locations: EngineLocations, package_manager: str) -> list[Finding]:
    """Check this host.

    Kernel features and a test container are tried only as root. `package_manager` selects the
    install commands in the remedies.
    """
    layout = CgroupLayout.detect()
    # Controllers that are still on cgroup v2 block crun until the engine has moved them.
    runtime = "" if layout.list_unified_controllers() else dependencies.RUNTIME.find()
    probe_errors = (
        {}
        if os.geteuid()
        else kernel.run_probe(machine.find_existing_directory(locations.data_root), runtime)
    )
    return [
        *machine.check_machine(),
        *kernel.check_features(probe_errors),
        *cgroups.check_cgroups(layout),
        *programs.check_programs(package_manager),
        *_check_container_and_disk(locations.data_root, runtime, probe_errors),
        *coexistence.check_coexistence(locations.address, locations.bridge),
    ]


def inspect_rootless(data_root: Path, package_manager: str) -> list[Finding]:
    """Check this machine and this unprivileged account for a rootless engine.

    Kernel features, a test container and the disk are checked only if programs and account suffice.
    """
    required = (
        dependencies.RUNTIME,
        dependencies.NFTABLES,
        dependencies.SECCOMP,
        dependencies.INIT,
        *dependencies.ROOTLESS_DEPENDENCIES,
    )
    findings = [*programs.check_programs(package_manager, required), *account.check_account()]
    if not can_engine_run(findings):
        return findings
    runtime = dependencies.RUNTIME.find()
    probe_errors = kernel.run_probe(machine.find_existing_directory(data_root), runtime)
    return [
        *findings,
        *(feature for feature in kernel.check_features(probe_errors) if feature.area == "engine"),
        *_check_container_and_disk(data_root, runtime, probe_errors),
    ]


def _check_container_and_disk(
    data_root: Path, runtime: str, probe_errors: Mapping[str, str]
) -> Iterator[Finding]:
    """Yield findings for the probe's container, if it ran one, and for the data root's disk."""
    if (error := probe_errors.get("container")) is not None:
        yield Finding(
            name="a container",
            status=FindingStatus.MISSING if error else FindingStatus.OK,
            found=error or f"started and stopped by {Path(runtime).name}",
            why="signals its own child, with namespaces, limits and any AppArmor profile",
            fix=NESTING_HINT if error and read_privileges().ids else "",
        )
    yield machine.check_disk(data_root, find_mount(data_root).fstype, probe_errors)
