"""`top`, `stats` and `wait`: processes, resource usage and exits of a project's containers."""

from __future__ import annotations

from functools import partial

from sampan.cli.command import Exit
from sampan.cli.commands.compose.selection import list_service_containers
from sampan.cli.commands.compose.verb import Verb
from sampan.cli.commands.containers.stats import STATS as CONTAINER_STATS
from sampan.cli.commands.containers.stats import make_listing
from sampan.cli.flags import Flag, parse
from sampan.cli.output import align
from sampan.compose.apply.parallel import gather

TYPE_CHECKING = False
if TYPE_CHECKING:
    from sampan.cli.commands.compose.context import ComposeContext
    from sampan.cli.flags import Flags

GAP = 2


def run_compose_top(context: ComposeContext, _flags: Flags, names: list[str]) -> int:
    containers = list_service_containers(context, names, all_states=False, oneoff=True)
    found = gather([partial(context.api.top, container.id) for container in containers])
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


def run_compose_stats(context: ComposeContext, flags: Flags, names: list[str]) -> int:
    containers = list_service_containers(context, names, all_states=flags.on("all"))
    if not containers:
        if names:
            raise Exit(1, f'no containers for service "{names[0]}"')
        context.cli.out(make_listing(full=False).text([], flags.text("format")))
        return 0
    words = [f"--{name}" for name in ("no-stream", "no-trunc") if flags.on(name)]
    words += ["--format", flags.text("format")] if flags.text("format") else []
    given, _ = parse(CONTAINER_STATS.flags, words)
    return CONTAINER_STATS.run(context.cli, given, [container.id for container in containers])


STATS = Verb(
    run_compose_stats,
    "[OPTIONS] [SERVICE]",
    flags=CONTAINER_STATS.flags,
)
