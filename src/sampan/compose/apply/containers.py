"""The containers of each service while a plan is carried out.

They begin as observed; steps on several threads add new ones and take removed ones out.
"""

from threading import Lock

from sampan.compose.apply.conditions import AwaitedContainer
from sampan.compose.plan.observe import ObservedProject


class ProjectContainers:
    """The current containers of each service; safe for several threads."""

    def __init__(self, observed: ObservedProject) -> None:
        self._lock = Lock()
        self._known: dict[str, dict[str, str]] = {}
        self.hooks: set[str] = set()  # the ids of running `pre_start` hooks
        for container in observed.containers:
            if not container.oneoff:
                self.put(container.service, container.id, container.name)

    def put(self, service: str, container: str, name: str) -> None:
        """Record a service's container by its id, with its name."""
        with self._lock:
            self._known.setdefault(service, {})[container] = name

    def drop(self, service: str, container: str) -> None:
        """Forget the service's container with this id."""
        with self._lock:
            self._known.get(service, {}).pop(container, None)

    def ids(self) -> dict[str, list[str]]:
        """Return the container ids of each service."""
        with self._lock:
            return {service: list(found) for service, found in self._known.items()}

    def names(self) -> dict[str, list[str]]:
        """Return the container names of each service."""
        with self._lock:
            return {service: list(found.values()) for service, found in self._known.items()}

    def members(self) -> dict[str, list[AwaitedContainer]]:
        """Return the containers of each service, with id and name."""
        with self._lock:
            return {
                service: [
                    AwaitedContainer(identity, name, service) for identity, name in found.items()
                ]
                for service, found in self._known.items()
            }

    def find(self, service: str, name: str) -> str:
        """Return the id of the service's container with this name, or the name if it is unknown."""
        with self._lock:
            known = self._known.get(service, {})
        return next((identity for identity, held in known.items() if held == name), name)
