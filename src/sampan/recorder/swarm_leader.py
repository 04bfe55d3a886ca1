"""Report the faults that no leader can: a swarm without one, and a node that is shut out."""

import time
from collections.abc import Callable, Container

from sampan.engine.findings import ProblemFinding, ProblemWatch
from sampan.lib.structs import Collaborator
from sampan.wire.swarm_views import SwarmStanding

LASTING_S = 75.0  # longer than an election, or a manager's restart
_SHUT_OUT = {"locked": "sampan swarm unlock", "error": "sampan info"}  # commands, by node state
_FINDING = ProblemFinding(
    "the swarm",
    "had no leader",
    "no task is replaced until more than half of its managers reach each other",
    "sampan node ls",
)


class LeaderWatch(Collaborator):
    is_leaderless: Callable[[], bool]
    problems: Container[str]  # the open ones' subjects
    _since_s: float | None = None

    def make_watch(self) -> ProblemWatch:
        return ProblemWatch("swarm's leader", self._find, "no longer lacked a leader")

    async def _find(self) -> list[ProblemFinding]:
        if not self.is_leaderless():
            self._since_s = None
            return []
        if self._since_s is None:
            self._since_s = time.monotonic()
        is_lasting = time.monotonic() - self._since_s >= LASTING_S
        return [_FINDING] if is_lasting or _FINDING.subject in self.problems else []


class MembershipWatch(Collaborator):
    """Reports a node that is locked, was removed from its swarm, or can't take part in it."""

    get_standing: Callable[[], SwarmStanding]
    problems: Container[str]  # the open ones' subjects
    _since_s: float | None = None

    def make_watch(self) -> ProblemWatch:
        return ProblemWatch("swarm's membership", self._find, "was no longer shut out")

    async def _find(self) -> list[ProblemFinding]:
        standing = self.get_standing()
        if standing.LocalNodeState not in _SHUT_OUT:
            self._since_s = None
            return []
        if self._since_s is None:
            self._since_s = time.monotonic()
        command = _SHUT_OUT[standing.LocalNodeState]
        finding = ProblemFinding("this node", "was shut out of its swarm", standing.Error, command)
        is_lasting = time.monotonic() - self._since_s >= LASTING_S
        return [finding] if is_lasting or finding.subject in self.problems else []
