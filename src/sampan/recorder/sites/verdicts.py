"""Evaluate a site from its containers and requests, and decide when it is an outage. Pure."""

from collections.abc import Sequence
from datetime import datetime, timedelta
from enum import Enum, auto

from msgspec import Struct

from sampan.engine.containers.kinds import HIDDEN_BY_UPDATE
from sampan.engine.containers.record import (
    HEALTH_STARTING,
    ROLE_REVERTED,
    ROLE_STOP_FIRST,
    Container,
)
from sampan.recorder.sites.requests import RequestTally

_MIN_ERRORS = 3  # when visitors' errors are the only evidence
_EXPIRY_WARNING = timedelta(days=7)


class SiteState(Enum):
    # Healthy.
    HEALTHY = auto()
    FAILING = auto()
    STOPPED = auto()  # by its owner
    UNKNOWN = auto()  # no evidence either way


class SiteVerdict(Struct, frozen=True):
    state: SiteState
    reason: str = ""


HEALTHY = SiteVerdict(SiteState.HEALTHY)
STOPPED = SiteVerdict(SiteState.STOPPED)
UNKNOWN = SiteVerdict(SiteState.UNKNOWN)


def make_failure(reason: str) -> SiteVerdict:
    return SiteVerdict(SiteState.FAILING, reason)


def list_serving(members: Sequence[Container]) -> list[Container]:
    """Return the containers that could answer now, without those that an update is stopping."""
    updates = [member.replacement for member in members if member.replacement]
    stopped_first = {
        update.other for update in updates if update.role in {ROLE_STOP_FIRST, ROLE_REVERTED}
    }
    running = [member for member in members if member.state.pid and not member.state.paused]
    return [
        member
        for member in running
        if member.kind is not HIDDEN_BY_UPDATE and member.id not in stopped_first
    ]


def evaluate_containers(members: Sequence[Container]) -> SiteVerdict | None:
    """Return the verdict if container states decide it; None if the site must be probed.

    UNKNOWN while all serving containers are starting, or none serves during an update. With none
    serving, a paused, restarting or unexpectedly exited container fails the site; otherwise it is
    STOPPED.
    """
    if serving := list_serving(members):
        healths = [member.state.health for member in serving]
        is_starting = all(health and health.status == HEALTH_STARTING for health in healths)
        return UNKNOWN if is_starting else None
    if any(member.kind is HIDDEN_BY_UPDATE for member in members):  # the update evaluates them
        return UNKNOWN
    for member in members:
        state = member.state
        if state.paused:
            return make_failure(f"{member.name} is paused")
        if state.restarting:
            return make_failure(f"{member.name} is restarting")
        if state.started_ns and not state.manually_stopped:
            policy = member.host.RestartPolicy.Name
            policy_note = ", and has no restart policy" if policy in {"", "no"} else ""
            return make_failure(
                f"{member.name} has exited with status {state.exit_code}{policy_note}"
            )
    return STOPPED


def is_mostly_served(requests: RequestTally) -> bool:
    """Return whether successful responses outnumber 5xx responses."""
    return requests.served > requests.errors


def is_mostly_failing(requests: RequestTally) -> bool:
    """Return whether more than half of the requests got a 5xx response."""
    return requests.errors * 2 > requests.count


class RecentRequests:
    """A site's request counts from recent polls."""

    def __init__(self) -> None:
        self._polls: list[tuple[float, RequestTally]] = []

    def add(self, requests: RequestTally, now_s: float, span_s: float) -> None:
        """Add a poll's requests, and drop those older than `span_s`."""
        self._polls = [poll for poll in self._polls if now_s - poll[0] < span_s]
        if requests.count:
            self._polls.append((now_s, requests))

    def compute_total(self) -> RequestTally:
        total = RequestTally()
        for _, requests in self._polls:
            total.add(requests)
        return total


def evaluate_requests(requests: RequestTally, recent: RequestTally) -> SiteVerdict:
    """Evaluate a site from its visitors' requests, when probes are inconclusive.

    A scanner's errors look like those of a broken site, so errors count only while no request
    succeeds. If there are too few errors since the last poll, the `recent` requests, which include
    them, decide.
    """
    if requests.served:
        return HEALTHY
    if _has_only_errors(requests) or (requests.errors and _has_only_errors(recent)):
        return make_failure("its visitors get only errors (5xx)")
    return UNKNOWN


def _has_only_errors(requests: RequestTally) -> bool:
    """Return whether no request was served, and at least three, a majority, got 5xx."""
    return not requests.served and requests.errors >= _MIN_ERRORS and is_mostly_failing(requests)


def is_expiring(not_before: datetime, not_after: datetime, now: datetime) -> bool:
    """Return whether less than a tenth of the lifetime, and less than a week, remains."""
    return not_after - now < min((not_after - not_before) / 10, _EXPIRY_WARNING)


class Outage(Struct):
    """The period from a site's first failure until it has been healthy for a while."""

    since_s: float
    reason: str
    balance: int = 0  # failed polls minus healthy polls
    last_failure_s: float = 0.0  # time of the latest failure
    healthy_since_s: float | None = None
    is_stopped: bool = False
    is_failing: bool = False  # at the last poll

    def update(self, verdict: SiteVerdict, now_s: float) -> None:
        """Apply a poll's verdict to the balance and timers; UNKNOWN only clears `is_failing`."""
        self.is_failing = verdict.state is SiteState.FAILING
        if self.is_failing:
            self.reason = verdict.reason
            self.balance += 1
            self.last_failure_s = now_s
            self.healthy_since_s = None
        elif verdict.state is not SiteState.UNKNOWN:
            self.balance -= 1
            self.is_stopped = verdict.state is SiteState.STOPPED
            if self.healthy_since_s is None:
                self.healthy_since_s = now_s

    def has_lasted(self, span_s: float, now_s: float) -> bool:
        """Return whether the site fails now, `balance` exceeds 1, and the span has passed."""
        return self.is_failing and self.balance > 1 and now_s - self.since_s >= span_s

    def is_over(self, span_s: float, now_s: float) -> bool:
        """Return whether the site has been healthy or stopped for the span, without a failure."""
        return self.healthy_since_s is not None and now_s - self.healthy_since_s >= span_s
