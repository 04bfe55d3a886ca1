"""The containers of each service while a plan is executed.

Initialized from the observed containers; steps on several threads then add and remove entries.
"""

from collections.abc import Iterable

from sampan.compose.apply.conditions import AwaitedContainer
from sampan.compose.plan.observe import ObservedContainer


class ProjectContainers:
    """The current containers; each change is one operation on a dict, and so safe for threads."""

    def __init__(self, observed: Iterable[ObservedContainer]) -> None:
        """Record the observed containers, except one-off containers and job runs."""
        self._by_id: dict[str, AwaitedContainer] = {}
        self.hooks: set[str] = set()  # the ids of running `pre_start` hooks
        for container in observed:
            if not (container.oneoff or container.is_job_run):
                self.put(container.service, container.id, container.name)

    def put(self, service: str, container: str, name: str) -> None:
        """Record a service's container by its id, with its name."""
        self._by_id[container] = AwaitedContainer(container, name, service)

    def drop(self, container: str) -> None:
        self._by_id.pop(container, None)

    def group_by_service(self) -> dict[str, list[AwaitedContainer]]:
        """Return the containers of each service."""
        by_service: dict[str, list[AwaitedContainer]] = {}
        for container in self._by_id.copy().values():
            by_service.setdefault(container.service, []).append(container)
        return by_service

    def map_ids(self) -> dict[str, list[str]]:
        """Return the container ids by service."""
        return {
            service: [container.id for container in containers]
            for service, containers in self.group_by_service().items()
        }

    def map_names(self) -> dict[str, list[str]]:
        """Return the container names by service."""
        return {
            service: [container.name for container in containers]
            for service, containers in self.group_by_service().items()
        }

    def resolve_id(self, service: str, name: str) -> str:
        """Return the id of the service's container with this name, or the name if it is unknown."""
        return next(
            (
                container.id
                for container in self.group_by_service().get(service, ())
                if container.name == name
            ),
            name,
        )
