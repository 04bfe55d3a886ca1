"""Report failures that a leader cannot: a leaderless swarm, and a node that is shut out."""

import time
from collections.abc import Callable, Container

from msgspec import field
from msgspec.structs import replace

from sampan.engine.findings import ProblemFinding, ProblemWatch
from sampan.lib.structs import BaseComponent
from sampan.wire.recorder.records import Advice
from sampan.wire.swarm_views import SwarmInfo

SWARM_SUBJECT = "the swarm"
FAILURE_THRESHOLD_S = 75.0  # longer than an election, or a manager's restart
STARTUP_GRACE_S = 30.0  # for a new daemon to start its swarm and hear from a manager
_COMMANDS = {"locked": "sampan swarm unlock", "error": "sampan info"}  # by node state
_EXCLUDED = ProblemFinding("this node", "was shut out of its swarm", command="sampan info")
_NO_LEADER = ProblemFinding(
    SWARM_SUBJECT,
    "had no leader",
    "no task is replaced until more than half of its managers reach each other",
    "sampan node ls",
)


class PersistentFailure(BaseComponent):
    """Reports a failure once it persists, and keeps its problem open while a daemon starts."""

    find_current: Callable[[], ProblemFinding | None]
    presumed: ProblemFinding  # represents a problem that an earlier daemon left open
    problems: Container[str]  # the subjects of open problems
    _started_s: float = field(default_factory=time.monotonic)
    _was_seen: bool = False
    _since_s: float | None = None

    async def find(self) -> list[ProblemFinding]:
        """Return the current failure if it has lasted 75 s or its problem is already open.

        During the first 30 s, an open problem yields `presumed` until a failure has been seen.
        """
        now_s = time.monotonic()
        is_open = self.presumed.subject in self.problems
        finding = self.find_current()
        if finding is None:
            self._since_s = None
            is_unknown = not self._was_seen and now_s - self._started_s < STARTUP_GRACE_S
            return [self.presumed] if is_open and is_unknown else []
        self._was_seen = True
        if self._since_s is None:
            self._since_s = now_s
        return [finding] if is_open or now_s - self._since_s >= FAILURE_THRESHOLD_S else []


def make_leader_watch(
    is_leaderless: Callable[[], bool],
    get_swarm_info: Callable[[], SwarmInfo],
    problems: Container[str],
) -> ProblemWatch:
    """Watch for a manager without a leader.

    An open problem persists while the node's state is not `active` or `inactive`.
    """

    def find_current() -> ProblemFinding | None:
        is_open = _NO_LEADER.subject in problems
        stays_open = is_open and get_swarm_info().LocalNodeState not in ("active", "inactive")
        return _NO_LEADER if stays_open or is_leaderless() else None

    failure = PersistentFailure(find_current, _NO_LEADER, problems)
    return ProblemWatch("swarm's leader", failure.find, "was no longer leaderless")


def make_membership_watch(
    get_swarm_info: Callable[[], SwarmInfo], problems: Container[str]
) -> ProblemWatch:
    """Watch for a node that is locked, was removed from its swarm, or can't take part in it."""
    failure = PersistentFailure(lambda: _find_exclusion(get_swarm_info()), _EXCLUDED, problems)
    return ProblemWatch("swarm's membership", failure.find, "was no longer shut out")


async def advise_on_membership(info: SwarmInfo, problems: Container[str]) -> list[Advice]:
    """Return advice if this node is shut out, but too recently for an open problem."""
    finding = _find_exclusion(info)
    if finding is None or finding.subject in problems:
        return []
    text = f"A problem if it persists: this node is shut out of its swarm: {finding.detail}"
    return [Advice(text, finding.command)]


def _find_exclusion(info: SwarmInfo) -> ProblemFinding | None:
    """Return a finding with the node's error if its state is `locked` or `error`, else None."""
    command = _COMMANDS.get(info.LocalNodeState)
    return replace(_EXCLUDED, detail=info.Error, command=command) if command else None
