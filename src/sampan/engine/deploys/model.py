"""The stored records of a running change. They are deleted when the change finishes.

The intent is written once. The progress is written before and after each step that has side
effects.
"""

from msgspec import field

from sampan.deploys.model import ChangePlan
from sampan.engine.causes import Cause
from sampan.engine.updates.history.changes import get_service
from sampan.engine.updates.requirements import ServingBaseline
from sampan.errors import Conflict
from sampan.wire.projects.commands import format_discard_command
from sampan.wire.projects.deploys import ChangeDriver

VERSION = 2


class ChangeIntent(ChangePlan, frozen=True, kw_only=True):
    """A change as it was admitted, with all that it plans to do."""

    driver: ChangeDriver = ChangeDriver.ENGINE
    cause: Cause = Cause()
    trash_client: str = ""  # the client that the trash records for removed containers
    digest: str = ""  # the image digest that an automatic update installs
    # By ID, each container's last start before the change.
    starts_ns: dict[str, int] = field(default_factory=dict)
    # By name, what the recreated containers served.
    baselines: dict[str, ServingBaseline] = field(default_factory=dict)
    version: int = VERSION

    @property
    def removes_orphans_early(self) -> bool:
        """Return whether the early removals include more than surplus replicas."""
        remaining = {service.Name for service in self.target.Services if service.Containers}
        surplus = {old.Id for old in self.entry.Removed if get_service(old) in remaining}
        return not surplus.issuperset(self.early_removals)


class ProjectChanged(Conflict):
    """A plan is out of date: the client must wait for any running change, and plan again."""

    def __init__(self, project: str) -> None:
        super().__init__(
            f"another command is changing the containers of {project}: try again when it has "
            "finished",
            hint=f"to end a change that hangs: {format_discard_command(project)}",
        )
