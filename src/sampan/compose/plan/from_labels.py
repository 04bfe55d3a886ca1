"""A project rebuilt from its containers' labels, for when its Compose files are unavailable.

Pure.
"""

from collections.abc import Iterable
from pathlib import Path

from sampan.compose.model.attributes import DependsOn
from sampan.compose.model.labels import DEPENDENCIES, WORKING_DIR, parse_dependencies
from sampan.compose.model.model import ComposeService, Project
from sampan.compose.plan.observe import ObservedContainer


def read_project_from_labels(name: str, containers: Iterable[ObservedContainer]) -> Project:
    """Return a project whose services have only their images and dependencies.

    A dependency is required only if it has a container. The working directory is that of the last
    container.
    """
    containers = tuple(containers)
    service_names = {container.service for container in containers}
    services: dict[str, ComposeService] = {}
    directory = ""
    for container in containers:
        dependencies = parse_dependencies(container.labels.get(DEPENDENCIES, ""))
        directory = container.labels.get(WORKING_DIR, "")
        services[container.service] = ComposeService(
            name=container.service,
            image=container.reference,
            depends_on={
                dependency: DependsOn(
                    condition=condition, restart=restart, required=dependency in service_names
                )
                for dependency, (condition, restart) in dependencies.items()
            },
        )
    return Project(name=name, working_dir=Path(directory), services=services)
