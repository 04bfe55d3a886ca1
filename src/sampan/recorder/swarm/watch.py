"""Turn a manager's view of its swarm into problems.

Every manager reads its own replica of the store, so all managers have the same problems, and a
change of leader affects none of them. This module imports no swarm code, because every engine
loads it.
"""

import time
from collections.abc import Awaitable, Callable, Mapping
from typing import Protocol

from msgspec import Struct

from sampan.recorder.event_translator import FactEntry
from sampan.recorder.facts import Problem
from sampan.recorder.messages import QueuedMessage
from sampan.recorder.settings import RecorderSettings
from sampan.recorder.swarm.leader import SWARM_SUBJECT
from sampan.wire.recorder.records import RecordedFact, SubjectTimeline

SendAlert = Callable[[], Awaitable[bool]]  # returns False if the alert must be retried


class SwarmHealth(Struct, frozen=True, kw_only=True):
    """The state of one node, service or job."""

    outage: RecordedFact | None = None  # a problem only if it outlasts a restart or a deploy
    failure: RecordedFact | None = None  # a crash loop or a failed run: a problem immediately
    success: RecordedFact | None = None  # of a job's last finished run
    is_job: bool = False


class ClusterReader(Protocol):
    """The recorder's interface to a manager. All methods are called on the event loop."""

    def check_health(self) -> Mapping[str, SwarmHealth]:
        """Return the state of each node, service and job, by subject."""

    def find_subject(self, name: str) -> str | None:
        """Return the subject of a service's name or a node's hostname."""

    def extend_timeline(self, timeline: SubjectTimeline, since_s: float) -> SubjectTimeline:
        """Add the swarm's current state to what this node has recorded."""

    async def send_once(self, receiver_id: str, message: QueuedMessage, send: SendAlert) -> bool:
        """Send an alert unless another manager has sent it. Return False if it must be retried."""


class SwarmWatch:
    """Polls the swarm's health.

    The daemon sets `find_view`, which returns None on a non-manager.
    """

    def __init__(self, settings: RecorderSettings) -> None:
        self.find_view: Callable[[], ClusterReader | None] = lambda: None
        self._settings = settings
        self._health: Mapping[str, SwarmHealth] = {}
        self._outage_since_s: dict[str, float] = {}
        self._seen_failures: dict[str, float] = {}  # the time of each subject's last failure

    def poll(self) -> None:
        """Cache the swarm's health (empty on a non-manager), and track when each outage began."""
        view = self.find_view()
        self._health = view.check_health() if view else {}
        self._outage_since_s = {
            subject: self._outage_since_s.get(subject, time.monotonic())
            for subject, health in self._health.items()
            if health.outage
        }

    def take_entries(self, problems: Mapping[str, Problem]) -> list[FactEntry]:
        """Return new failures, each only once, and the outages that have lasted `cooldown_s / 4`.

        Outages of subjects with an open problem are skipped.
        """
        entries = []
        for subject, health in self._health.items():
            problem = problems.get(subject)
            if health.failure and self._is_new(health.failure, problem, is_job=health.is_job):
                # With `is_down`, a later crash on this node doesn't count as a worse problem.
                entries.append(FactEntry(health.failure, is_down=problem is None))
            elif health.outage and problem is None:
                duration_s = time.monotonic() - self._outage_since_s[subject]
                if duration_s >= self._settings.cooldown_s / 4:
                    entries.append(FactEntry(health.outage))
        self._seen_failures = {
            subject: health.failure.Time
            for subject, health in self._health.items()
            if health.failure
        }
        return entries

    def _is_new(self, failure: RecordedFact, problem: Problem | None, *, is_job: bool) -> bool:
        """Return whether an unseen failure should be applied.

        Without an open problem it must be a job's, or younger than `cooldown_s`. Otherwise it must
        be newer than that problem, and of another container.
        """
        if self._seen_failures.get(failure.Subject) == failure.Time:
            return False
        if problem is None:
            return is_job or time.time() - failure.Time < self._settings.cooldown_s
        # If the task ran on this node, its exit is already recorded, with its log lines.
        is_recorded = failure.ContainerId and failure.ContainerId == problem.failure.ContainerId
        return not is_recorded and failure.Time > problem.failure.Time

    def map_outages(self) -> dict[str, RecordedFact | None]:
        """Return each subject with its outage. The result is empty unless this is a manager."""
        return {subject: health.outage for subject, health in self._health.items()}

    def list_successes(self) -> list[RecordedFact]:
        return [health.success for health in self._health.values() if health.success]

    def list_pinned(self, problems: Mapping[str, Problem]) -> set[str]:
        """Return the subjects whose problems must not be resolved by time alone.

        These are jobs without a success, or all subjects while the swarm has no leader.
        """
        if SWARM_SUBJECT in problems:  # without a leader, the replica is out of date
            return set(self._health)
        return {
            subject
            for subject, health in self._health.items()
            if health.is_job and not health.success
        }

    async def send_once(self, receiver_id: str, message: QueuedMessage, send: SendAlert) -> bool:
        """Send an alert unless another manager has sent it. Return False if it must be retried."""
        view = self.find_view()
        return await (view.send_once(receiver_id, message, send) if view else send())
