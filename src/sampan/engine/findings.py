"""Problems that last as long as their cause: each watch reports what is currently wrong.

The recorder polls each watch every 15 seconds, and before it responds to `status`. A new finding is
an open problem with one alert. It is resolved when its watch no longer returns it, also after a
restart of the daemon. If a watch fails or times out, its problems remain unchanged.
"""

from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING

from msgspec import Struct

if TYPE_CHECKING:
    from sampan.engine.containers.record import Container


class ProblemFinding(Struct, frozen=True):
    """Something that is wrong now. It reads: `subject` `summary` at 03:12: `detail`.

    The subject is the problem's key. It contains a space, so that it can't be a container name:
    "release of shop". `summary` is in the past tense, and changing it sends a new alert; `detail`
    may change freely. `command` fixes the problem, or shows more.
    """

    subject: str
    summary: str
    detail: str = ""
    command: str = ""
    # While the finding lasts, no crash or failed update of these containers' services is resolved.
    containers: Sequence["Container"] = ()


class ProblemWatch(Struct, frozen=True):
    """A source of findings. `name` is stored with its problems.

    `resolved_text` is the text for a resolved problem, or a function of the subject that returns
    it. `on_dismiss` is awaited with the subject of a problem that the user has dismissed.
    """

    name: str
    find: Callable[[], Awaitable[Sequence[ProblemFinding]]]
    resolved_text: str | Callable[[str], str] = "was fixed"
    on_dismiss: Callable[[str], Awaitable[None]] | None = None
