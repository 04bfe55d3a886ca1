"""The results of `sampan setup`: one finding for each thing that is checked.

ok        present, and tried where that is possible
missing   absent, and no engine runs without it
optional  absent; the feature that `why` names doesn't work
unknown   needed, but couldn't be checked (no root, no kernel configuration to read)
"""

from collections.abc import Sequence
from dataclasses import dataclass
from enum import StrEnum

from sampan.lib.dependencies import HostDependency


class FindingStatus(StrEnum):
    OK = "ok"
    MISSING = "missing"
    OPTIONAL = "optional"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True, kw_only=True)
class Finding:
    """The result of one check.

    `found` is the observed state and `why` the purpose of the feature; both are named after their
    output columns.
    """

    name: str
    status: FindingStatus
    found: str
    why: str
    area: str = "engine"
    fix: str = ""
    dependency: HostDependency | None = None  # set if installing a package fixes the finding


def get_absence_status(*, required: bool) -> FindingStatus:
    """Return the status of an absent feature: MISSING if it is required, else OPTIONAL."""
    return FindingStatus.MISSING if required else FindingStatus.OPTIONAL


def can_engine_run(findings: Sequence[Finding]) -> bool:
    """Return whether an engine would run here: nothing needed is missing or unknown."""
    return all(finding.status in {FindingStatus.OK, FindingStatus.OPTIONAL} for finding in findings)


def list_dependencies(
    findings: Sequence[Finding], *statuses: FindingStatus
) -> list[HostDependency]:
    """Return the installable programs and libraries of the findings with these statuses."""
    return [
        finding.dependency
        for finding in findings
        if finding.dependency is not None and finding.status in statuses
    ]
