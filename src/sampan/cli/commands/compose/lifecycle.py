"""start, stop, restart, kill, pause, unpause and rm of a project's containers."""

from __future__ import annotations

import sys

from sampan.cli.command import Exit
from sampan.cli.commands.compose.main import Verb
from sampan.cli.commands.compose.selection import list_service_containers, load_known_project
from sampan.cli.flags import Flag
from sampan.compose.apply.conditions import AwaitedContainer, ConditionWaiter
from sampan.compose.apply.lifecycle import ProjectContainerVerbs, act_in_order, map_dependencies
from sampan.compose.load.selection import select_services
from sampan.compose.plan.convergence import wait_running
from sampan.compose.plan.observe import ObservedProject, list_containers

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence

    from sampan.cli.commands.compose.context import ComposeContext
    from sampan.cli.flags import Flags
    from sampan.compose.apply.lifecycle import Act
    from sampan.compose.apply.progress import Progress
    from sampan.compose.model.model import Project
    from sampan.compose.plan.observe import ObservedContainer

PLAN_STATUS = 2
TIMEOUT = Flag("timeout", "t", "int", "Specify a shutdown timeout in seconds")


def _read_timeout_s(flags: Flags) -> int | None:
    return flags.number("timeout") if flags.given("timeout") else None


def _make_lifecycle(
    context: ComposeContext, progress: Progress, timeout_s: int | None = None
) -> ProjectContainerVerbs:
    """Create the object that stops, kills, pauses and removes a project's containers."""
    return ProjectContainerVerbs(
        context.api, progress, context.project_if_any(), timeout_s=timeout_s
    )


def _print_dry_run(
    context: ComposeContext, verb: str, containers: Sequence[ObservedContainer]
) -> int:
    """Print the containers that `verb` would affect, and return the exit status."""
    for container in containers:
        context.say(f"{verb:<8} container {container.name}: it is {container.state}")
    return PLAN_STATUS if containers else 0


def _act_in_order(
    context: ComposeContext,
    containers: Sequence[ObservedContainer],
    act: Act,
    *,
    reverse: bool = False,
) -> None:
    """Apply `act` to the containers in the order of their services' dependencies."""
    needs = map_dependencies(context.project_if_any(), containers)
    act_in_order(containers, needs, act, reverse=reverse, limit=context.parallel)


def run_compose_stop(context: ComposeContext, flags: Flags, names: list[str]) -> int:
    containers = list_service_containers(context, names)
    if context.dry_run:
        return _print_dry_run(context, "stop", [each for each in containers if each.running])
    with context.display("Stopping") as display:
        verbs = _make_lifecycle(context, display, _read_timeout_s(flags))
        _act_in_order(context, containers, verbs.stop, reverse=True)
    return 0


def run_compose_start(context: ComposeContext, flags: Flags, names: list[str]) -> int:
    project = load_known_project(context, names)
    if not project.services:
        raise Exit(1, f'no container found for project "{project.name}": not found')
    every = list_containers(context.api, project.name)
    containers = [each for each in every if each.service in project.services]
    for service in project.services.values() if not every else ():
        if service.replicas:
            raise Exit(1, f'service "{service.name}" has no container to start')
    idle = [container for container in containers if not container.running]
    if context.dry_run:
        return _print_dry_run(context, "start", idle)
    with context.display("Starting") as display:
        _start_all(context, display, project, idle)
        if flags.on("wait"):
            timeout_s = flags.number("wait-timeout")
            chosen = select_services(project, names, dependencies=False)
            wait_running(context.api, chosen, display, _group_by_service(containers), timeout_s)
    return 0


def _start_all(
    context: ComposeContext,
    progress: Progress,
    project: Project,
    containers: Sequence[ObservedContainer],
) -> None:
    from sampan.compose.apply.apply import Apply, ApplyOptions
    from sampan.compose.plan.actions import ActionKind, PlanAction, ProjectPlan, Subject
    from sampan.compose.plan.ordering import list_dependencies, order_services

    every = list_containers(context.api, project.name)
    options = ApplyOptions(parallel=context.parallel)
    apply = Apply(context.api, project, ObservedProject(containers=every), progress, options)
    found: dict[str, list[PlanAction]] = {}
    for name in order_services(project.services):
        before = {a.id for d in list_dependencies(project.services[name]) for a in found.get(d, ())}
        found[name] = [
            PlanAction(
                kind=ActionKind.START,
                subject=Subject.CONTAINER,
                name=container.name,
                reason=f"it is {container.state}",
                key=name,
                container=container,
                after=frozenset(before),
            )
            for container in containers
            if container.service == name
        ]
    apply.run(
        ProjectPlan(actions=tuple(action for actions in found.values() for action in actions))
    )


def run_compose_restart(context: ComposeContext, flags: Flags, names: list[str]) -> int:
    containers = list_service_containers(context, names)
    project = load_known_project(context)
    if names:
        select_services(project, names)  # raises for an unknown name
        if not flags.on("no-deps"):
            containers += _list_dependents(context, project, {each.service for each in containers})
    if context.dry_run:
        return _print_dry_run(context, "restart", containers)
    with context.display("Restarting") as display:
        verbs = _make_lifecycle(context, display, _read_timeout_s(flags))
        waiting = ConditionWaiter(context.api, display)
        members = _group_by_service(list_containers(context.api, project.name))

        def act(container: ObservedContainer) -> None:
            service = project.all_services().get(container.service)
            if service is not None:
                linked = {name: how for name, how in service.depends_on.items() if how.restart}
                waiting.dependencies(service.name, linked, members)
            verbs.restart(container)

        _act_in_order(context, containers, act)
    return 0


def _group_by_service(containers: Sequence[ObservedContainer]) -> dict[str, list[AwaitedContainer]]:
    found: dict[str, list[AwaitedContainer]] = {}
    for each in containers:
        found.setdefault(each.service, []).append(
            AwaitedContainer(each.id, each.name, each.service)
        )
    return found


def _list_dependents(
    context: ComposeContext, project: Project, services: set[str]
) -> list[ObservedContainer]:
    """Return the running containers of services that restart with these (`restart: true`)."""
    names = [
        name
        for name, service in project.services.items()
        if name not in services
        and any(how.restart and other in services for other, how in service.depends_on.items())
    ]
    return list_service_containers(context, names, all_states=False) if names else []


def run_compose_kill(context: ComposeContext, flags: Flags, names: list[str]) -> int:
    project = context.project_if_any()
    every = list_containers(context.api, context.project_name())
    containers = list_service_containers(context, names, all_states=False, oneoff=True)
    orphans = [each for each in every if project and each.service not in project.all_services()]
    orphans = orphans if flags.on("remove-orphans") else []
    if not containers and not orphans:
        context.err("no container to kill")
        return 0
    if context.dry_run:
        return _print_dry_run(context, "kill", containers)
    signal = flags.text("signal")
    with context.display("Killing") as display:
        verbs = _make_lifecycle(context, display)
        _act_in_order(context, containers, lambda container: verbs.kill(container, signal))
        _act_in_order(context, orphans, verbs.remove)
    return 0


def run_compose_pause(context: ComposeContext, _flags: Flags, names: list[str]) -> int:
    containers = list_service_containers(context, names, all_states=False)
    if context.dry_run:
        return _print_dry_run(context, "pause", containers)
    with context.display("Pausing") as display:
        _act_in_order(context, containers, _make_lifecycle(context, display).pause)
    return 0


def run_compose_unpause(context: ComposeContext, _flags: Flags, names: list[str]) -> int:
    containers = list_service_containers(context, names, all_states=False)
    if context.dry_run:
        return _print_dry_run(context, "unpause", containers)
    with context.display("Unpausing") as display:
        _act_in_order(context, containers, _make_lifecycle(context, display).unpause)
    return 0


def run_compose_rm(context: ComposeContext, flags: Flags, names: list[str]) -> int:
    containers = list_service_containers(context, names)
    if not flags.on("stop"):
        containers = [container for container in containers if not container.alive]
    if not containers:
        context.err("No stopped containers\n")
        return 0
    if context.dry_run:
        return _print_dry_run(context, "remove", containers)
    message = f"Going to remove {', '.join(container.name for container in containers)}"
    if flags.on("force"):
        context.say(message)
    elif not _confirm(context, message):
        return 0
    with context.display("Removing") as display:
        verbs = _make_lifecycle(context, display)
        if flags.on("stop"):
            alive = [each for each in containers if each.alive]
            _act_in_order(context, alive, verbs.stop, reverse=True)
        volumes = flags.on("volumes")
        _act_in_order(
            context, containers, lambda container: verbs.remove(container, volumes=volumes)
        )
    return 0


def _confirm(context: ComposeContext, message: str) -> bool:
    context.say(f"? {message} [y/N]")
    return sys.stdin.readline().strip().lower() in {"y", "yes"}


STOP = Verb(run_compose_stop, "[OPTIONS] [SERVICE...]", flags=(TIMEOUT,))
START = Verb(
    run_compose_start,
    "[OPTIONS] [SERVICE...]",
    flags=(
        Flag("wait", "", "bool", "Wait for services to be running|healthy."),
        Flag("wait-timeout", "", "int", "Maximum duration in seconds to wait"),
    ),
)
RESTART = Verb(
    run_compose_restart,
    "[OPTIONS] [SERVICE...]",
    flags=(Flag("no-deps", "", "bool", "Don't restart dependent services"), TIMEOUT),
)
KILL = Verb(
    run_compose_kill,
    "[OPTIONS] [SERVICE...]",
    flags=(
        Flag("remove-orphans", "", "bool", "Remove containers for services not in the file"),
        Flag("signal", "s", "string", "SIGNAL to send to the container", default="SIGKILL"),
    ),
)
PAUSE = Verb(run_compose_pause, "[SERVICE...]")
UNPAUSE = Verb(run_compose_unpause, "[SERVICE...]")
RM = Verb(
    run_compose_rm,
    "[OPTIONS] [SERVICE...]",
    flags=(
        Flag("all", "a", "bool", "Deprecated - no effect", hidden=True),
        Flag("force", "f", "bool", "Don't ask to confirm removal"),
        Flag("stop", "s", "bool", "Stop the containers, if required, before removing"),
        Flag("volumes", "v", "bool", "Remove any anonymous volumes attached to containers"),
    ),
)
