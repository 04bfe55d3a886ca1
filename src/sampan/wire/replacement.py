"""Bodies of this engine's own routes that replace containers and keep the history of that."""

from sampan.wire.codec import Wire
from sampan.wire.containers import CreateRequest


class ReplaceRequest(Wire, frozen=True, kw_only=True):
    """`Pauses` are the stages at which the engine waits for the client."""

    Config: CreateRequest
    Platform: str = ""
    ImageId: str = ""
    RenewVolumes: bool = False
    StopTimeout: int | None = None
    Pauses: list[str] | None = None


class ChangeRequest(Wire, frozen=True, kw_only=True):
    """A command, and the ids of the containers that it is about to replace."""

    Command: str = ""
    Containers: list[str] | None = None


class ReplacedContainer(Wire, frozen=True, kw_only=True):
    """A former container. `Images` are the ids of its own image and of those that it mounts."""

    Id: str
    Name: str
    Images: list[str]
    Config: CreateRequest


class ProjectChange(Wire, frozen=True, kw_only=True):
    """One entry of a project's history; `Time` is in Unix seconds."""

    Number: int
    Time: int
    Command: str
    Replaced: list[ReplacedContainer]
