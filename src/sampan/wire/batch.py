"""The body of POST /sampan/containers, an extension that creates and starts containers."""

from sampan.wire.codec import Wire
from sampan.wire.containers import CreateRequest


class BatchContainer(Wire, frozen=True, kw_only=True):
    """A container to create and start. `After` names earlier ones that must start first."""

    Name: str
    Platform: str = ""
    After: list[str] | None = None
    Config: CreateRequest


class BringUpRequest(Wire, frozen=True, kw_only=True):
    """The containers to create and start in one request."""

    Containers: list[BatchContainer]
