"""The body of POST /sampan/stacks/NAME/adoption."""

from sampan.wire.networks import NetworkCreate
from sampan.wire.projects.stacks import StackDeployRequest


class AdoptionRequest(StackDeployRequest, frozen=True, kw_only=True):
    """A stack's first deploy, which replaces the Compose project of the same name."""

    Networks: list[NetworkCreate]  # created once the project's networks are removed
    Volumes: dict[str, str]  # the new names of anonymous volumes
