"""Select the containers that a `compose` subcommand operates on."""

from collections.abc import Sequence

from sampan.cli.command import Exit
from sampan.cli.commands.compose.context import ComposeContext
from sampan.compose.load.selection import NoSuchService, select_services
from sampan.compose.model.model import Project
from sampan.compose.plan.from_labels import read_project_from_labels
from sampan.compose.plan.observe import ObservedContainer, list_containers


def check_services(context: ComposeContext, names: Sequence[str]) -> None:
    """Raise NoSuchService for a name that isn't in the project's files.

    Does nothing if only the project's name is known.
    """
    project = context.find_project()
    if project is None:
        return
    services = project.get_all_services()
    for name in names:
        if name not in services:
            raise NoSuchService(name)


def load_project_or_labels(context: ComposeContext, names: Sequence[str] = ()) -> Project:
    """Return the project from its files, else from its containers' labels.

    The project includes the named services and their dependencies. Raises NoSuchService.
    """
    project = context.find_project(names)
    if project is not None:
        return project
    name = context.get_project_name()
    project = read_project_from_labels(name, list_containers(context.api, name))
    return select_services(project, names)


def list_service_containers(
    context: ComposeContext,
    names: Sequence[str] = (),
    *,
    all_states: bool = True,
    oneoff: bool = False,
) -> list[ObservedContainer]:
    """Return the project's containers, or those of the named services. Raises NoSuchService.

    Without `names`, a loaded project limits them to its enabled services, so that orphans and job
    runs are excluded.
    """
    check_services(context, names)
    project = context.find_project()
    containers = list_containers(
        context.api, context.get_project_name(), oneoff=oneoff, all_states=all_states
    )
    if names:
        return [container for container in containers if container.service in names]
    if project is None:
        return list(containers)
    return [container for container in containers if container.service in project.services]


def get_running_container(context: ComposeContext, service: str, index: int) -> ObservedContainer:
    """Return the service's running container number `index`. Raises Exit if there is none.

    Index 0 selects the lowest number, preferring replicas to one-off containers.
    """
    containers = list_containers(
        context.api, context.get_project_name(), all_states=False, oneoff=True
    )
    matching = [container for container in containers if container.service == service]
    if index:
        matching = [container for container in matching if container.number == index]
        if not matching:
            raise Exit(1, f'service "{service}" is not running container #{index}')
    if not matching:
        raise Exit(1, f'service "{service}" is not running')
    return min(matching, key=lambda container: (container.oneoff, container.number))
