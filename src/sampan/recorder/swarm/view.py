"""A manager's implementation of `ClusterReader`, on its replica of the swarm's store."""

import time
from collections.abc import Mapping

from sampan.recorder.facts import SWARM_FAILURE
from sampan.recorder.messages import RESOLVED, QueuedMessage
from sampan.recorder.swarm.alerts import SharedAlerts
from sampan.recorder.swarm.health import check_swarm, get_node_name
from sampan.recorder.swarm.leader import SWARM_SUBJECT
from sampan.recorder.swarm.timeline import extend_node_timeline, extend_service_timeline
from sampan.recorder.swarm.watch import SendAlert, SwarmHealth
from sampan.swarm.model import Node, Service
from sampan.swarm.states import NodeState
from sampan.swarm.store.interface import Store
from sampan.wire.recorder.records import SubjectTimeline

# The prefixes of subjects that all managers report (daemon/tasks/domains.py).
DOMAIN_SUBJECT = "swarm domain "
ENTRY_NODE_SUBJECT = "entry node "


class ReplicaView:
    def __init__(self, store: Store, alerts: SharedAlerts) -> None:
        self._store = store
        self._alerts = alerts
        self._alerted: set[str] = set()  # for the last alert about a removed service

    def check_health(self) -> Mapping[str, SwarmHealth]:
        return check_swarm(self._store.tables, time.time_ns())

    def find_subject(self, name: str) -> str | None:
        """Return a service's name, or "node HOSTNAME" (the prefix is optional), or else None."""
        if self._store.tables.find_named(Service, name):
            return name
        if "/" in name and self._store.tables.find_named(Service, name.replace("/", "_")):
            return name.replace("/", "_")  # STACK/SERVICE, as for a Compose project
        subject = f"node {name.removeprefix('node ')}"
        return subject if self._find_node(subject) else None

    def extend_timeline(self, timeline: SubjectTimeline, since_s: float) -> SubjectTimeline:
        """Add the state of the subject's service or node; return other timelines unchanged."""
        tables = self._store.tables
        if service := tables.find_named(Service, timeline.Subject):
            return extend_service_timeline(timeline, service, tables, since_s, time.time_ns())
        node = self._find_node(timeline.Subject)
        return extend_node_timeline(timeline, node) if node else timeline

    async def send_once(self, receiver_id: str, message: QueuedMessage, send: SendAlert) -> bool:
        """Send an alert, deduplicated among managers if it concerns the swarm; False: retry."""
        if not self._is_shared(message):
            return await send()
        self._alerted.add(message.subject)
        return await self._alerts.send_once(receiver_id, message, send)

    def _is_shared(self, message: QueuedMessage) -> bool:
        """Return whether an alert is about the swarm, and not only about this machine."""
        subject = message.subject
        if message.event == RESOLVED and subject in self._alerted:
            return True
        if subject.startswith((DOMAIN_SUBJECT, ENTRY_NODE_SUBJECT, "stack ")):
            return True
        return message.kind == SWARM_FAILURE or subject in {
            SWARM_SUBJECT,
            self.find_subject(subject),
        }

    def _find_node(self, subject: str) -> Node | None:
        """Return a subject's node, preferring a ready one: a rejoined machine has two entries."""
        nodes = [
            node
            for node in self._store.tables.all(Node)
            if subject == f"node {get_node_name(node)}"
        ]
        return max(nodes, key=lambda node: node.status.state == NodeState.READY, default=None)
