"""The wiring of automatic updates and reconnections: each is loaded when a container needs it."""

from typing import TYPE_CHECKING

from sampan.daemon.containers import ContainerWiring
from sampan.daemon.core import Core
from sampan.engine.containers.create.validate import parse_container_mode
from sampan.engine.containers.record import Container
from sampan.engine.events import EngineEvent

if TYPE_CHECKING:
    from sampan.engine.updates.reconnect import Reconnector

_CHANGES = frozenset({"create", "start", "rename", "unpause", "destroy"})


class UpdateWiring:
    """Watches the containers from its creation on."""

    def __init__(self, core: Core, containers: ContainerWiring) -> None:
        self._core, self._containers = core, containers
        self._reconnector: Reconnector | None = None
        for container in core.containers.list():
            self._load_parts(container)
        core.events.observers.append(self._observe)

    def _observe(self, event: EngineEvent) -> None:
        if event.type != "container" or event.action not in _CHANGES:
            return
        if event.action == "create" and (container := self._core.containers.find(event.actor_id)):
            self._load_parts(container)
        if self._reconnector is not None:
            self._reconnector.wake()

    def _load_parts(self, container: Container) -> None:
        if self._reconnector is None and parse_container_mode(container.host.NetworkMode):
            from sampan.engine.updates.reconnect import Reconnector

            self._reconnector = Reconnector(**self._core.shared, stopper=self._containers.stopper)
            self._reconnector.wake()
