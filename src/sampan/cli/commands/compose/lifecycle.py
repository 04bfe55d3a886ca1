"""start, stop, restart, kill, pause, unpause and rm of a project's containers."""

import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial

from sampan.cli.command import Exit
from sampan.cli.commands.compose.context import ComposeContext
from sampan.cli.commands.compose.main import CHANGES_STATUS, ComposeSubcommand
from sampan.cli.commands.compose.selection import list_service_containers, load_project_or_labels
from sampan.compose.apply.apply import ApplyOptions, PlanExecutor
from sampan.compose.apply.conditions import ConditionWaiter
from sampan.compose.apply.containers import ProjectContainers
from sampan.compose.apply.lifecycle import ProjectContainerOperations
from sampan.compose.load.selection import enable_services, select_services
from sampan.compose.model.model import Project
from sampan.compose.plan.convergence import wait_until_running
from sampan.compose.plan.observe import ObservedContainer, ObservedProject, list_containers
from sampan.compose.plan.ordering import order_services
from sampan.compose.plan.plan import plan_starts
from sampan.lib.text.flags import Flag, Flags

TIMEOUT_FLAG = Flag("-t, --timeout int", "Specify a shutdown timeout in seconds")


def _print_dry_run(
    context: ComposeContext, action: str, containers: Sequence[ObservedContainer]
) -> int:
    """Print the containers that `action` would affect; return 2 if there are any, else 0."""
    for container in containers:
        context.println(f"{action:<8} container {container.name}: it is {container.state}")
    return CHANGES_STATUS if containers else 0


@contextmanager
def _open_operations(
    context: ComposeContext, flags: Flags, title: str
) -> Iterator[ProjectContainerOperations]:
    """Yield the operations on containers, with their progress shown under `title`."""
    timeout_s = flags.get_int("timeout") if flags.is_set("timeout") else None
    with context.open_display(title) as display:
        yield ProjectContainerOperations(context.api, display, context.find_project(), timeout_s)


def _run_pause_or_unpause(
    context: ComposeContext, flags: Flags, names: list[str], *, action: str
) -> int:
    """Pause or unpause the services' containers. `action` is "pause" or "unpause".

    Returns 0. A dry run only lists the containers, and returns 2 if there are any.
    """
    containers = list_service_containers(context, names, all_states=False)
    if context.dry_run:
        return _print_dry_run(context, action, containers)
    with _open_operations(context, flags, f"{action.capitalize()[:-1]}ing") as operations:
        operations.run_in_dependency_order(
            containers, getattr(operations, action), limit=context.parallel
        )
    return 0


def run_compose_stop(context: ComposeContext, flags: Flags, names: list[str]) -> int:
    """Stop the services' containers in reverse dependency order, and return 0.

    A dry run only lists the running containers, and returns 2 if there are any.
    """
    containers = list_service_containers(context, names)
    if context.dry_run:
        return _print_dry_run(
            context, "stop", [container for container in containers if container.is_running]
        )
    with _open_operations(context, flags, "Stopping") as operations:
        operations.run_in_dependency_order(
            containers, operations.stop, reverse=True, limit=context.parallel
        )
    return 0


def _drop_job_runs(
    context: ComposeContext, containers: Sequence[ObservedContainer], names: Sequence[str]
) -> list[ObservedContainer]:
    """Return the containers that are not job runs. Raises Exit if `names` includes a job."""
    for container in containers:
        if container.is_job_run and container.service in names:
            job = f"{context.get_project_name()}.{container.service}"
            raise Exit(1, f'"{container.service}" is a job: `sampan job run {job}` runs it')
    return [container for container in containers if not container.is_job_run]


def run_compose_start(context: ComposeContext, flags: Flags, names: list[str]) -> int:
    """Start the existing containers of the services and their dependencies, except job runs.

    --wait waits until the selected services are running or healthy. A dry run only lists the
    containers, and returns 2 if there are any. Raises Exit if the project has no containers to
    start, or if `names` includes a job.
    """
    project = load_project_or_labels(context, names)
    if not project.services:
        raise Exit(1, f'no container found for project "{project.name}": not found')
    all_containers = list_containers(context.api, project.name)
    containers = [
        container for container in all_containers if container.service in project.services
    ]
    for service in project.services.values() if not all_containers else ():
        if service.replicas:
            raise Exit(1, f'service "{service.name}" has no container to start')
    startable = _drop_job_runs(context, containers, names)
    stopped = [container for container in startable if not container.is_running]
    if context.dry_run:
        return _print_dry_run(context, "start", stopped)
    with context.open_display("Starting") as display:
        options = ApplyOptions(parallel=context.parallel)
        executor = PlanExecutor(
            context.api, project, ObservedProject(containers=all_containers), display, options
        )
        executor.run(plan_starts(project, stopped))
        if flags.get_bool("wait"):
            timeout_s = flags.get_int("wait-timeout")
            selected = select_services(project, names, dependencies=False)
            wait_until_running(
                context.api, selected, display, executor.containers.group_by_service(), timeout_s
            )
    return 0


def run_compose_restart(context: ComposeContext, flags: Flags, names: list[str]) -> int:
    """Restart the services and, unless --no-deps is set, their dependents with `restart: true`.

    Each container first waits for its `restart: true` dependencies. Job runs are skipped, and
    naming a job raises Exit. A dry run only lists the containers, and returns 2 if there are any.
    """
    containers = list_service_containers(context, names)
    project = enable_services(load_project_or_labels(context), names)
    if names:
        select_services(project, names)  # raises for an unknown name
        if not flags.get_bool("no-deps"):
            containers += _list_dependents(
                context, project, {container.service for container in containers}
            )
    containers = _drop_job_runs(context, containers, names)
    if context.dry_run:
        return _print_dry_run(context, "restart", containers)
    with _open_operations(context, flags, "Restarting") as operations:
        waiter = ConditionWaiter(context.api, operations.progress)
        by_service = ProjectContainers(
            list_containers(context.api, project.name)
        ).group_by_service()

        def restart(container: ObservedContainer) -> None:
            service = project.get_all_services().get(container.service)
            if service is not None:
                dependencies = {
                    name: dependency
                    for name, dependency in service.depends_on.items()
                    if dependency.restart
                }
                waiter.wait_for_dependencies(service.name, dependencies, by_service)
            operations.restart(container)

        operations.run_in_dependency_order(containers, restart, limit=context.parallel)
    return 0


def _list_dependents(
    context: ComposeContext, project: Project, services: set[str]
) -> list[ObservedContainer]:
    """Return the running containers of services that restart with these (`restart: true`)."""
    restarted = set(services)
    for name in order_services(project.services):
        dependencies = project.services[name].depends_on
        if any(
            dependency.restart and other in restarted for other, dependency in dependencies.items()
        ):
            restarted.add(name)
    names = sorted(restarted - services)
    return list_service_containers(context, names, all_states=False) if names else []


def run_compose_kill(context: ComposeContext, flags: Flags, names: list[str]) -> int:
    """Send --signal to the services' running containers, including one-off ones.

    Without names, --remove-orphans covers all of the project's containers. Having none is not an
    error. A dry run only lists the containers, and returns 2 if there are any.
    """
    containers: Sequence[ObservedContainer]
    if flags.get_bool("remove-orphans") and not names:
        project_name = context.get_project_name()
        containers = list_containers(context.api, project_name, oneoff=True, all_states=False)
    else:
        containers = list_service_containers(context, names, all_states=False, oneoff=True)
    if not containers:
        context.err("no container to kill")
        return 0
    if context.dry_run:
        return _print_dry_run(context, "kill", containers)
    signal = flags.get_text("signal")
    with _open_operations(context, flags, "Killing") as operations:
        operations.run_in_dependency_order(
            containers, partial(operations.kill, signal=signal), limit=context.parallel
        )
    return 0


def run_compose_rm(context: ComposeContext, flags: Flags, names: list[str]) -> int:
    """Remove stopped containers, prompting unless --force is set. --stop includes running ones.

    Returns 0, also if there are none or the user declines. A dry run only lists the containers, and
    returns 2 if there are any.
    """
    containers = list_service_containers(context, names)
    if not flags.get_bool("stop"):
        containers = [container for container in containers if not container.is_alive]
    if not containers:
        context.err("No stopped containers\n")
        return 0
    if context.dry_run:
        return _print_dry_run(context, "remove", containers)
    message = f"Going to remove {', '.join(container.name for container in containers)}"
    if flags.get_bool("force"):
        context.println(message)
    else:
        context.println(f"? {message} [y/N]")
        if sys.stdin.readline().strip().lower() not in {"y", "yes"}:
            return 0
    with _open_operations(context, flags, "Removing") as operations:
        if flags.get_bool("stop"):
            alive = [container for container in containers if container.is_alive]
            operations.run_in_dependency_order(
                alive, operations.stop, reverse=True, limit=context.parallel
            )
        remove = partial(operations.remove, volumes=flags.get_bool("volumes"))
        operations.run_in_dependency_order(containers, remove, limit=context.parallel)
    return 0


STOP = ComposeSubcommand(run_compose_stop, flags=(TIMEOUT_FLAG,))
START = ComposeSubcommand(
    run_compose_start,
    flags=(
        Flag("--wait", "Wait for services to be running|healthy."),
        Flag("--wait-timeout int", "Maximum duration in seconds to wait"),
    ),
)
RESTART = ComposeSubcommand(
    run_compose_restart,
    flags=(Flag("--no-deps", "Don't restart dependent services"), TIMEOUT_FLAG),
)
KILL = ComposeSubcommand(
    run_compose_kill,
    flags=(
        Flag(
            "--remove-orphans",
            "Also kill containers of services that are inactive or not in the file",
        ),
        Flag("-s, --signal string", "SIGNAL to send to the container", default="SIGKILL"),
    ),
)
PAUSE = ComposeSubcommand(partial(_run_pause_or_unpause, action="pause"), "[SERVICE...]")
UNPAUSE = ComposeSubcommand(partial(_run_pause_or_unpause, action="unpause"), "[SERVICE...]")
RM = ComposeSubcommand(
    run_compose_rm,
    flags=(
        Flag("-a, --all", "Deprecated - no effect", hidden=True),
        Flag("-f, --force", "Don't ask to confirm removal"),
        Flag("-s, --stop", "Stop the containers, if required, before removing"),
        Flag("-v, --volumes", "Remove any anonymous volumes attached to containers"),
    ),
)
