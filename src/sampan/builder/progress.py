"""The events of a running build, which are rendered elsewhere.

The builder calls `Emit` on the event loop's thread; it never blocks and never fails. Order
within one step: StepStarted, then CacheUsed or CacheMissed, then any of the middle ones, then
StepResult or StepFailed.

    build                    warnings, global ARGs
      stage(0)  stage(2)     one Emit each: stages run concurrently, and their events interleave

Steps are numbered in the order of the file, regardless of which stage runs first.
"""

import enum
from collections.abc import Mapping
from typing import Any, Protocol

from msgspec import Struct

from sampan.builder.dockerfile.source import SourceRange


class StepStarted(Struct, frozen=True):
    """A step has started; `text` is the instruction as written.

    `prefix` is its position in the stage, such as `[2/3]`, or "" for a config-only step. `digest`
    is the client's id for the step.
    """

    number: int
    total: int
    text: str
    prefix: str = ""
    where: SourceRange | None = None
    digest: str = ""


class CacheUsed(Struct, frozen=True):
    pass


class ChangedInput(enum.Enum):
    """The kind of input that made a step differ from its last build."""

    NEVER_CACHED = "never cached before"
    NO_CACHE = "the cache is not used"
    RESULT_GONE = "the cached result was removed"
    INSTRUCTION = "the instruction changed"
    BASE = "the base image changed"
    PARENT = "the step before it changed"
    SOURCE = "the stage or image that files come from changed"
    FILE_ADDED = "file added"
    FILE_CHANGED = "file changed"
    FILE_REMOVED = "file removed"
    ARGUMENT = "build argument changed"
    ENVIRONMENT = "environment variable changed"
    SETTING = "setting changed"


class MissReason(Struct, frozen=True):
    """One cause of a cache miss; `name` is the file, variable, image or setting.

    `before` and `after` are its values if they are short and cannot contain a secret, and otherwise
    empty.
    """

    changed: ChangedInput
    name: str = ""
    before: str = ""
    after: str = ""


class CacheMissed(Struct, frozen=True):
    """The step is rebuilt; `reasons` is nonempty, with the most relevant first."""

    reasons: tuple[MissReason, ...]


class StepFailed(Struct, frozen=True):
    """A step failed with `message`, or was `cancelled` because of another failure."""

    message: str
    cancelled: bool = False


class StepContainerStarted(Struct, frozen=True):
    """A step's container starts, real or as the classic builder reports it; `id` has 64 digits."""

    id: str


class ProgramOutput(Struct, frozen=True):
    """Bytes as the program wrote them."""

    data: bytes
    is_stderr: bool = False


class StepContainerRemoved(Struct, frozen=True):
    """A step's container was removed."""

    id: str


class StepResult(Struct, frozen=True):
    """The image that the step made; empty for FROM scratch."""

    image_id: str


class TriggersStarted(Struct, frozen=True):
    """The base has this many ONBUILD triggers, which run now."""

    count: int


class StageFinished(Struct, frozen=True):
    image_id: str


class UserNotice(Struct, frozen=True):
    """A line for the user."""

    text: str
    is_warning: bool = False


class LintReported(Struct, frozen=True):
    """A lint warning; `rule` is the rule's name and `detail` its description."""

    rule: str
    message: str
    detail: str
    where: SourceRange


class PullProgress(Struct, frozen=True):
    """A pull progress message, passed through."""

    message: Mapping[str, Any]


Event = (
    StepStarted
    | CacheUsed
    | CacheMissed
    | StepFailed
    | StepContainerStarted
    | ProgramOutput
    | StepContainerRemoved
    | StepResult
    | TriggersStarted
    | StageFinished
    | UserNotice
    | LintReported
    | PullProgress
)


class Emit(Protocol):
    """Receives events without blocking; `ready` provides backpressure."""

    def __call__(self, event: Event) -> None: ...

    async def ready(self) -> None:
        """Wait while the reader of the progress events is far behind."""


class BuildEmit(Emit, Protocol):
    """Receives the events of a whole build; those outside of stages go here directly."""

    def stage(self, index: int) -> Emit:
        """Return the receiver of one stage's events.

        It is called once for each stage, in the order of the file, before the first one begins. A
        stage's last event is StageFinished, unless it fails.
        """
        ...
