"""Finding the containers that a verb is about."""

from __future__ import annotations

from sampan.cli.command import Exit
from sampan.compose.load.selection import NoSuchService, with_selected_services
from sampan.compose.plan.from_labels import labelled_project
from sampan.compose.plan.observe import list_containers

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence

    from sampan.cli.commands.compose.context import ComposeContext
    from sampan.compose.model.model import Project
    from sampan.compose.plan.observe import ObservedContainer


def check_services(context: ComposeContext, names: Sequence[str]) -> None:
    """Raises NoSuchService for one that isn't in the files."""
    project = context.project_if_any()
    if project is None:
        return
    known = project.all_services()
    for name in names:
        if name not in known:
            raise NoSuchService(name)


def known_project(context: ComposeContext, names: Sequence[str] = ()) -> Project:
    """As the files say, else the labels; of these services and those that they need.

    Raises NoSuchService.
    """
    project = context.project_if_any(names)
    if project is not None:
        return project
    name = context.project_name()
    project = labelled_project(name, list_containers(context.api, name))
    return with_selected_services(project, names)


def containers_of(
    context: ComposeContext,
    names: Sequence[str] = (),
    *,
    all_states: bool = True,
    oneoff: bool = False,
) -> list[ObservedContainer]:
    """The project's containers, or those of the services named. Raises NoSuchService."""
    check_services(context, names)
    project = context.project_if_any()
    found = list_containers(
        context.api, context.project_name(), oneoff=oneoff, all_states=all_states
    )
    if names:
        return [container for container in found if container.service in names]
    if project is None:
        return list(found)
    return [container for container in found if container.service in project.services]


def one_container(context: ComposeContext, service: str, index: int) -> ObservedContainer:
    """The service's container of that number, or its first, `run`'s last. Raises Exit."""
    found = list_containers(context.api, context.project_name(), all_states=False, oneoff=True)
    mine = [container for container in found if container.service == service]
    if index:
        mine = [container for container in mine if container.number == index]
        if not mine:
            raise Exit(1, f'service "{service}" is not running container #{index}')
    if not mine:
        raise Exit(1, f'service "{service}" is not running')
    return min(mine, key=lambda container: (container.oneoff, container.number))
