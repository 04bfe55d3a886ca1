"""`top` and `wait`: processes and exits of a project's containers."""

from __future__ import annotations

from functools import partial

from sampan.cli.command import Exit
from sampan.cli.commands.compose.selection import list_service_containers
from sampan.cli.commands.compose.verb import Verb
from sampan.cli.flags import Flag
from sampan.cli.output import align
from sampan.compose.apply.parallel import gather

TYPE_CHECKING = False
if TYPE_CHECKING:
    from sampan.cli.commands.compose.context import ComposeContext
    from sampan.cli.flags import Flags

GAP = 2


def run_compose_top(context: ComposeContext, _flags: Flags, names: list[str]) -> int:
    containers = list_service_containers(context, names, all_states=False, oneoff=True)
    found = gather(
        [partial(context.api.top, container.id) for container in containers], context.parallel
    )
    titles: list[str] = []
    for answer in found:
        titles += [title for title in answer["Titles"] if title not in titles]
    lines = [["SERVICE", "#", *titles]] if found else []
    for container, answer in zip(containers, found, strict=True):
        for process in answer["Processes"] or ():
            cells = dict(zip(answer["Titles"], process, strict=False))
            row = [container.service, str(container.number or "")]
            lines.append([*row, *(cells.get(title, "-") for title in titles)])
    context.cli.out(align(lines, least=0, gap=GAP) if lines else "\n")
    return 0


def run_compose_wait(context: ComposeContext, flags: Flags, names: list[str]) -> int:
    """Wait for the services' containers, and return the exit status of the last one listed."""
    containers = list_service_containers(context, names)
    if not containers:
        raise Exit(1, f'no containers for project "{context.project_name()}"')
    codes = gather([partial(context.api.wait_container, each.id) for each in containers])
    for container, code in zip(containers, codes, strict=True):
        context.say(f'container "{container.id}" exited with status code {code}')
    status = codes[-1]
    if flags.on("down-project"):
        from sampan.cli.commands.compose.down import DOWN
        from sampan.cli.flags import Flags

        return DOWN.run(context, Flags(DOWN.flags), []) or status
    return status


TOP = Verb(run_compose_top, "[SERVICES...]")
WAIT = Verb(
    run_compose_wait,
    "SERVICE [SERVICE...] [OPTIONS]",
    flags=(Flag("down-project", "", "bool", "Drops project when the first container stops"),),
    least=1,
)
