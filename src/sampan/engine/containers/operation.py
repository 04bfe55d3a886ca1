"""The dependencies that all container operations share: `Pauser(**shared)`."""

from typing import TypedDict

from sampan.engine.containers.claims.claims import DataClaims
from sampan.engine.containers.live import BackgroundTasks, LiveContainers
from sampan.engine.containers.paths import ContainerPaths
from sampan.engine.containers.record import Container, make_event_attributes
from sampan.engine.containers.registry import ContainerRegistry
from sampan.engine.events import EventLog
from sampan.lib.concurrency.workers import Workers
from sampan.lib.structs import BaseComponent


class OperationDependencies(TypedDict):
    registry: ContainerRegistry
    live: LiveContainers
    claims: DataClaims
    background: BackgroundTasks
    paths: ContainerPaths
    events: EventLog
    workers: Workers


class ContainerOperation(BaseComponent, kw_only=True):
    """Base class of container operations, with the fields of `OperationDependencies`."""

    registry: ContainerRegistry
    live: LiveContainers
    claims: DataClaims
    background: BackgroundTasks
    paths: ContainerPaths
    events: EventLog
    workers: Workers

    def publish(self, container: Container | None, action: str, **extra: str) -> None:
        """Publish an event of the container; do nothing for None (a removed container)."""
        if container is not None:
            attributes = make_event_attributes(container, **extra)
            self.events.publish("container", action, container.id, attributes, container=container)

    def record_note(self, container: Container | None, action: str, **attributes: str) -> None:
        """Report a note about the container to the recorder only; clients get no event."""
        if container is not None:
            self.events.record_note("container", action, container.id, container, **attributes)
