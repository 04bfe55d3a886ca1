"""Report a swarm that has no leader: nobody reports its other faults then."""

import time
from collections.abc import Callable, Container

from sampan.engine.findings import ProblemFinding, ProblemWatch
from sampan.lib.structs import Collaborator

LASTING_S = 75.0  # longer than an election, or a manager's restart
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
