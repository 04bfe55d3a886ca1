"""Send each alert about the swarm once, even if several managers have the same receiver.

Every manager queues its own alert for its own receivers. Before it sends the alert, it marks the
receiver and subject as busy, and asks the other managers about them:

    another manager has sent the same alert     the alert is dropped
    another manager is busy                     ask again after a random delay
    otherwise                                   the alert is sent

Each delivery cancels at most one alert on each other manager, so reminders and alerts about a worse
problem still arrive. A manager that doesn't respond is ignored, and deliveries are kept only in
memory: a partition or a restart can duplicate an alert, but it can't suppress an alert.
"""

import asyncio
import random
from collections.abc import Awaitable, Callable, Sequence

from msgspec import Struct

from sampan.errors import SampanError
from sampan.lib.concurrency.clock import Clock
from sampan.lib.units import NANOS
from sampan.recorder.messages import PROBLEM, QueuedMessage
from sampan.recorder.problems import REMINDER_INTERVAL_S
from sampan.recorder.swarm.watch import SendAlert
from sampan.swarm.peer.methods import PeerMethod
from sampan.swarm.peer.server import MANAGERS

_RETRY_RANGE_S = 0.2, 2.0


class AlertTopic(Struct, frozen=True):
    receiver_id: str  # derived from the URL, so it is the same on every manager
    subject: str


class SentAlert(Struct, frozen=True):
    id: str
    event: str
    age_ns: int  # not a timestamp, because the managers' clocks may differ


class TopicState(Struct, frozen=True):
    is_busy: bool = False
    sent: tuple[SentAlert, ...] = ()


class _HandledAlert(Struct, frozen=True):
    """An alert that this manager has sent, or another manager's alert that replaced its own."""

    topic: AlertTopic
    event: str
    time_ns: int
    is_own: bool


READ_TOPIC = PeerMethod("/alerts/topic", AlertTopic, TopicState, MANAGERS, timeout_s=5)
QueryManager = Callable[[AlertTopic], Awaitable[TopicState]]


class SharedAlerts:
    def __init__(self, list_managers: Callable[[], Sequence[QueryManager]], clock: Clock) -> None:
        self._list_managers = list_managers
        self._clock = clock
        self._busy: set[AlertTopic] = set()
        self._handled: dict[str, _HandledAlert] = {}  # by receiver and message id

    def describe(self, topic: AlertTopic) -> TopicState:
        """Return whether this manager is busy with a topic, and what it has sent in the last day.

        Forgets older alerts of all topics.
        """
        now_ns = self._clock.now_ns()
        self._handled = {
            key: alert
            for key, alert in self._handled.items()
            if now_ns - alert.time_ns < REMINDER_INTERVAL_S * NANOS
        }
        sent = tuple(
            SentAlert(key, alert.event, now_ns - alert.time_ns)
            for key, alert in self._handled.items()
            if alert.is_own and alert.topic == topic
        )
        return TopicState(topic in self._busy, sent)

    async def send_once(self, receiver_id: str, message: QueuedMessage, send: SendAlert) -> bool:
        """Send an alert unless another manager has sent it. Return False if it must be retried."""
        topic = AlertTopic(receiver_id, message.subject)
        while True:
            self._busy.add(topic)
            try:
                states = await asyncio.gather(
                    *(_query_manager(query, topic) for query in self._list_managers())
                )
                if duplicate := self._find_duplicate(message, [*states, self.describe(topic)]):
                    self._remember(duplicate.id, topic, message, is_own=False)
                    return True
                if not any(state.is_busy for state in states):
                    is_done = await send()
                    if is_done:
                        self._remember(f"{receiver_id} {message.id}", topic, message, is_own=True)
                    return is_done
            finally:
                self._busy.discard(topic)
            await asyncio.sleep(random.uniform(*_RETRY_RANGE_S))  # noqa: S311 - no secret

    def _remember(
        self, key: str, topic: AlertTopic, message: QueuedMessage, *, is_own: bool
    ) -> None:
        self._handled[key] = _HandledAlert(topic, message.event, self._clock.now_ns(), is_own)

    def _find_duplicate(
        self, message: QueuedMessage, states: Sequence[TopicState]
    ) -> SentAlert | None:
        """Return the oldest unhandled alert of the same event and problem, or None."""
        since_ns = int(message.id)  # the id is the creation time
        if message.event == PROBLEM and message.time:
            # A faster manager may have reported and resolved a brief failure in the meantime.
            since_ns = min(since_ns, int(message.time * NANOS))
        age_ns = self._clock.now_ns() - since_ns
        sent = [alert for state in states for alert in state.sent]
        duplicate = None
        for alert in sorted(sent, key=lambda alert: alert.age_ns):
            if alert.event != message.event and alert.age_ns > age_ns:
                break  # older alerts belong to an earlier problem
            if alert.event == message.event and alert.id not in self._handled:
                duplicate = alert
        return duplicate


async def _query_manager(query: QueryManager, topic: AlertTopic) -> TopicState:
    """Return a manager's state of the topic, or an empty state if the query fails."""
    try:
        return await query(topic)
    except SampanError:  # the manager is unreachable, or runs an older release
        return TopicState()
