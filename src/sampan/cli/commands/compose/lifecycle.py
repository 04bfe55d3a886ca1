"""start, stop, restart, kill, pause, unpause and rm of a project's containers."""

from __future__ import annotations

import sys

from sampan.cli.command import Exit
from sampan.cli.commands.compose.selection import containers_of, known_project
from sampan.cli.commands.compose.verb import Verb
from sampan.cli.flags import Flag
from sampan.compose.apply.conditions import Member, Waiting
from sampan.compose.apply.lifecycle import Lifecycle, dependency_map, in_order
from sampan.compose.load.selection import with_selected_services
from sampan.compose.plan.convergence import wait_running
from sampan.compose.plan.observe import Observed, list_containers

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


def _timeout_s(flags: Flags) -> int | None:
    return flags.number("timeout") if flags.given("timeout") else None


def _verbs(context: ComposeContext, progress: Progress, timeout_s: int | None = None) -> Lifecycle:
    return Lifecycle(context.api, progress, context.project_if_any(), timeout_s=timeout_s)


def _dry(context: ComposeContext, verb: str, containers: Sequence[ObservedContainer]) -> int:
    for container in containers:
        context.say(f"{verb:<8} container {container.name}: it is {container.state}")
    return PLAN_STATUS if containers else 0


def _each(
    context: ComposeContext,
    containers: Sequence[ObservedContainer],
    act: Act,
    *,
    reverse: bool = False,
) -> None:
    needs = dependency_map(context.project_if_any(), containers)
    in_order(containers, needs, act, reverse=reverse, limit=context.parallel)


def stop(context: ComposeContext, flags: Flags, names: list[str]) -> int:
    containers = containers_of(context, names)
    if context.dry_run:
        return _dry(context, "stop", [each for each in containers if each.running])
    with context.display("Stopping") as display:
        verbs = _verbs(context, display, _timeout_s(flags))
        _each(context, containers, verbs.stop, reverse=True)
    return 0


def start(context: ComposeContext, flags: Flags, names: list[str]) -> int:
    project = known_project(context, names)
    if not project.services:
        raise Exit(1, f'no container found for project "{project.name}": not found')
    every = list_containers(context.api, project.name)
    containers = [each for each in every if each.service in project.services]
    for service in project.services.values() if not every else ():
        if service.replicas:
            raise Exit(1, f'service "{service.name}" has no container to start')
    idle = [container for container in containers if not container.running]
    if context.dry_run:
        return _dry(context, "start", idle)
    with context.display("Starting") as display:
        _start_all(context, display, project, idle)
        if flags.on("wait"):
            timeout_s = flags.number("wait-timeout")
            chosen = with_selected_services(project, names, dependencies=False)
            wait_running(context.api, chosen, display, _members(containers), timeout_s)
    return 0


def _start_all(
    context: ComposeContext,
    progress: Progress,
    project: Project,
    containers: Sequence[ObservedContainer],
) -> None:
    from sampan.compose.apply.apply import Apply, ApplyOptions
    from sampan.compose.plan.actions import Action, Kind, Plan, Subject
    from sampan.compose.plan.ordering import dependencies, order

    every = list_containers(context.api, project.name)
    options = ApplyOptions(parallel=context.parallel)
    apply = Apply(context.api, project, Observed(containers=every), progress, options)
    found: dict[str, list[Action]] = {}
    for name in order(project.services):
        before = {a.id for d in dependencies(project.services[name]) for a in found.get(d, ())}
        found[name] = [
            Action(
                kind=Kind.START,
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
    apply.run(Plan(actions=tuple(action for actions in found.values() for action in actions)))


def restart(context: ComposeContext, flags: Flags, names: list[str]) -> int:
    containers = containers_of(context, names)
    project = known_project(context)
    if names:
        with_selected_services(project, names)  # which knows them all
        if not flags.on("no-deps"):
            containers += _dependents(context, project, {each.service for each in containers})
    if context.dry_run:
        return _dry(context, "restart", containers)
    with context.display("Restarting") as display:
        verbs = _verbs(context, display, _timeout_s(flags))
        waiting = Waiting(context.api, display)
        members = _members(list_containers(context.api, project.name))

        def act(container: ObservedContainer) -> None:
            service = project.all_services().get(container.service)
            if service is not None:
                linked = {name: how for name, how in service.depends_on.items() if how.restart}
                waiting.dependencies(service.name, linked, members)
            verbs.restart(container)

        _each(context, containers, act)
    return 0


def _members(containers: Sequence[ObservedContainer]) -> dict[str, list[Member]]:
    """By service."""
    found: dict[str, list[Member]] = {}
    for each in containers:
        found.setdefault(each.service, []).append(Member(each.id, each.name, each.service))
    return found


def _dependents(
    context: ComposeContext, project: Project, services: set[str]
) -> list[ObservedContainer]:
    """Containers of services that restart with these."""
    names = [
        name
        for name, service in project.services.items()
        if name not in services
        and any(how.restart and other in services for other, how in service.depends_on.items())
    ]
    return containers_of(context, names, all_states=False) if names else []


def kill(context: ComposeContext, flags: Flags, names: list[str]) -> int:
    project = context.project_if_any()
    every = list_containers(context.api, context.project_name())
    containers = containers_of(context, names, all_states=False, oneoff=True)
    orphans = [each for each in every if project and each.service not in project.all_services()]
    orphans = orphans if flags.on("remove-orphans") else []
    if not containers and not orphans:
        context.err("no container to kill")
        return 0
    if context.dry_run:
        return _dry(context, "kill", containers)
    signal = flags.text("signal")
    with context.display("Killing") as display:
        verbs = _verbs(context, display)
        _each(context, containers, lambda container: verbs.kill(container, signal))
        _each(context, orphans, verbs.remove)
    return 0


def pause(context: ComposeContext, _flags: Flags, names: list[str]) -> int:
    containers = containers_of(context, names, all_states=False)
    if context.dry_run:
        return _dry(context, "pause", containers)
    with context.display("Pausing") as display:
        _each(context, containers, _verbs(context, display).pause)
    return 0


def unpause(context: ComposeContext, _flags: Flags, names: list[str]) -> int:
    containers = containers_of(context, names, all_states=False)
    if context.dry_run:
        return _dry(context, "unpause", containers)
    with context.display("Unpausing") as display:
        _each(context, containers, _verbs(context, display).unpause)
    return 0


def remove(context: ComposeContext, flags: Flags, names: list[str]) -> int:
    containers = containers_of(context, names)
    if not flags.on("stop"):
        containers = [container for container in containers if not container.alive]
    if not containers:
        context.err("No stopped containers\n")
        return 0
    if context.dry_run:
        return _dry(context, "remove", containers)
    message = f"Going to remove {', '.join(container.name for container in containers)}"
    if flags.on("force"):
        context.say(message)
    elif not _confirmed(context, message):
        return 0
    with context.display("Removing") as display:
        verbs = _verbs(context, display)
        if flags.on("stop"):
            alive = [each for each in containers if each.alive]
            _each(context, alive, verbs.stop, reverse=True)
        volumes = flags.on("volumes")
        _each(context, containers, lambda container: verbs.remove(container, volumes=volumes))
    return 0


def _confirmed(context: ComposeContext, message: str) -> bool:
    context.say(f"? {message} [y/N]")
    return sys.stdin.readline().strip().lower() in {"y", "yes"}


STOP = Verb(stop, "[OPTIONS] [SERVICE...]", flags=(TIMEOUT,))
START = Verb(
    start,
    "[OPTIONS] [SERVICE...]",
    flags=(
        Flag("wait", "", "bool", "Wait for services to be running|healthy."),
        Flag("wait-timeout", "", "int", "Maximum duration in seconds to wait"),
    ),
)
RESTART = Verb(
    restart,
    "[OPTIONS] [SERVICE...]",
    flags=(Flag("no-deps", "", "bool", "Don't restart dependent services"), TIMEOUT),
)
KILL = Verb(
    kill,
    "[OPTIONS] [SERVICE...]",
    flags=(
        Flag("remove-orphans", "", "bool", "Remove containers for services not in the file"),
        Flag("signal", "s", "string", "SIGNAL to send to the container", default="SIGKILL"),
    ),
)
PAUSE = Verb(pause, "[SERVICE...]")
UNPAUSE = Verb(unpause, "[SERVICE...]")
RM = Verb(
    remove,
    "[OPTIONS] [SERVICE...]",
    flags=(
        Flag("all", "a", "bool", "Deprecated - no effect", hidden=True),
        Flag("force", "f", "bool", "Don't ask to confirm removal"),
        Flag("stop", "s", "bool", "Stop the containers, if required, before removing"),
        Flag("volumes", "v", "bool", "Remove any anonymous volumes attached to containers"),
    ),
)
