"""The egress policy of one run, and the events about its destinations."""

import time
from collections import deque

from sampan.engine.containers.create.validate import resolve_extra_hosts
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.network.egress.monitor import EgressPolicy
from sampan.network.service import NodeNetworking
from sampan.wire.extensions.egress import BLOCKED, parse_allowlist
from sampan.wire.extensions.labels import EGRESS

MAX_EVENTS_PER_MINUTE = 20
_MAX_EVENTS_PER_RUN = 10_000


def make_policy(
    container: Container, network: NodeNetworking, operation: ContainerOperation
) -> EgressPolicy:
    """Return the policy of a container with the label. Raises InvalidArgument."""
    host = container.host
    return EgressPolicy(
        parse_allowlist(container.control_labels[EGRESS]),
        _RunReporter(container, operation).report,
        resolve_extra_hosts(host.ExtraHosts or (), network.list_host_gateways),
        host.DnsSearch or (),
    )


class _RunReporter:
    def __init__(self, container: Container, operation: ContainerOperation) -> None:
        self._container_id = container.id
        self._operation = operation
        self._published: set[tuple[str, int]] = set()
        self._event_times_s: deque[float] = deque()

    def report(self, host: str, port: int, status: str) -> None:
        """Pass a destination to the recorder, and publish its first block as an event."""
        container = self._operation.registry.find(self._container_id)
        attributes = {"destination": host, "port": str(port)}
        self._operation.record_note(container, "egress_seen", status=status, **attributes)
        if status != BLOCKED or (host, port) in self._published:
            return
        now_s = time.monotonic()
        while self._event_times_s and now_s - self._event_times_s[0] >= 60:
            self._event_times_s.popleft()
        is_below_rate = len(self._event_times_s) < MAX_EVENTS_PER_MINUTE
        if is_below_rate and len(self._published) < _MAX_EVENTS_PER_RUN:
            self._event_times_s.append(now_s)
            self._published.add((host, port))
            self._operation.publish(container, "egress", **attributes)
