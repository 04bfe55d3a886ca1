"""Run all checks of `sampan setup` for an engine, a hub and a swarm.

The checks change nothing: features are tried by a separate process, in namespaces that are
destroyed when it exits.
"""

import os
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from sampan.lib import needs
from sampan.linux.cgroups import CgroupLayout
from sampan.linux.mountinfo import find_mount
from sampan.linux.privileges import NESTING_HINT, read_privileges
from sampan.setup import account, cgroups, kernel, machine, neighbours, programs
from sampan.setup.findings import Finding, FindingStatus, can_engine_run


@dataclass(frozen=True, slots=True)
class EnginePlaces:
    """The data root, socket address and default bridge that the engine would use."""

    data_root: Path
    address: str
    bridge: str


def inspect(place: EnginePlaces, family: str) -> list[Finding]:
    """Check this host. `package_manager` selects the install commands in the remedies."""
    layout = CgroupLayout.detect()
    # Controllers that are still on cgroup v2 block crun until the engine has moved them.
    runtime = "" if layout.list_unified_controllers() else needs.RUNTIME.find()
    answers = (
        {}
        if os.geteuid()
        else kernel.run_trial(machine.find_existing_folder(place.data_root), runtime)
    )
    return [
        *machine.check_machine(),
        *kernel.check_features(answers),
        *cgroups.check_cgroups(layout),
        *programs.check_programs(family),
        *_check_container_and_disk(place.data_root, runtime, answers),
        *neighbours.check_neighbours(place.address, place.bridge),
    ]


def inspect_rootless(data_root: Path, family: str) -> list[Finding]:
    """Check this machine and this unprivileged account for a rootless engine."""
    wanted = (
        needs.RUNTIME,
        needs.NFTABLES,
        needs.SECCOMP,
        needs.INIT,
        *needs.ROOTLESS_DEPENDENCIES,
    )
    findings = [*programs.check_programs(family, wanted), *account.check_account()]
    if not can_engine_run(findings):
        return findings
    runtime = needs.RUNTIME.find()
    answers = kernel.run_trial(machine.find_existing_folder(data_root), runtime)
    return [
        *findings,
        *(feature for feature in kernel.check_features(answers) if feature.area == "engine"),
        *_check_container_and_disk(data_root, runtime, answers),
    ]


def _check_container_and_disk(
    data_root: Path, runtime: str, answers: Mapping[str, str]
) -> Iterator[Finding]:
    """Yield findings for the probe's container, if it ran one, and for the data root's disk."""
    if (said := answers.get("container")) is not None:
        yield Finding(
            name="a container",
            status=FindingStatus.MISSING if said else FindingStatus.OK,
            found=said or f"started and stopped by {Path(runtime).name}",
            why="the host's `true`, with namespaces and limits",
            remedy=NESTING_HINT if said and read_privileges().ids else "",
        )
    yield machine.check_disk(data_root, find_mount(data_root).fstype, answers)
