"""Run `up`, `create` and `scale` as a single project change.

If the project has update settings, the engine executes the plan. Otherwise the client executes it,
as Docker Compose does, and the engine only records the change. dockerd and older Sampan engines do
not store these changes.
"""

from __future__ import annotations

from contextlib import nullcontext

from sampan.cli.commands.compose.convergence import make_convergence, print_warnings
from sampan.compose.apply.changes import PlanOutdated, ProjectChanges, make_change_id
from sampan.compose.apply.containers import ProjectContainers
from sampan.compose.apply.target import TargetBuilder
from sampan.compose.model.updates import is_atomic, is_updated_by_engine
from sampan.compose.plan.actions import ActionKind, ProjectPlan
from sampan.compose.plan.convergence import wait_until_running
from sampan.compose.plan.observe import list_containers
from sampan.errors import SampanError
from sampan.lib.records import replace

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from contextlib import AbstractContextManager

    from sampan.cli.commands.compose.context import ComposeContext
    from sampan.cli.commands.compose.display import StepDisplay
    from sampan.cli.commands.compose.jobs import JobChanges
    from sampan.compose.apply.apply import PlanExecutor
    from sampan.compose.model.model import Project
    from sampan.compose.plan.convergence import UpOptions
    from sampan.lib.text.flags import Flags
    from sampan.wire.projects.records import DeployRequestJson

MAX_PLAN_ATTEMPTS = 20
_REMOVING_KINDS = frozenset({ActionKind.RECREATE, ActionKind.REPLACE, ActionKind.REMOVE})


def plan_jobs(context: ComposeContext, project: Project, options: UpOptions) -> JobChanges | None:
    """Check the project's jobs; return their changes, or None if there can be none.

    Warns about each job without a schedule.
    """
    for name in sorted(name for name, job in project.jobs.items() if not job.schedule):
        context.warn(f'job "{name}" has no schedule: run it with `compose run {name}`')
    if not (options.plan.remove_orphans or any(job.schedule for job in project.jobs.values())):
        return None
    from sampan.cli.commands.compose.jobs import JobChanges

    return JobChanges(context, project, remove_orphans=options.plan.remove_orphans)


class Deployment:
    """One `up`, `create` or `scale`. Except for `scale`, the constructor validates the jobs."""

    def __init__(
        self,
        context: ComposeContext,
        project: Project,
        options: UpOptions,
        flags: Flags,
        *,
        with_jobs: bool = True,
    ) -> None:
        self._context = context
        self._project = project
        self._options = options
        self._flags = flags
        self._is_scale = options.apply.command == "scale"
        self._command = options.apply.command or context.cli.command_name.rpartition(" ")[2]
        self._jobs = (
            plan_jobs(context, project, options) if with_jobs and not self._is_scale else None
        )

    def run(
        self, display: StepDisplay, select: Callable[[ProjectPlan], ProjectPlan] = lambda plan: plan
    ) -> tuple[PlanExecutor, ProjectPlan]:
        """Fetch images, await any other change, plan and apply; return the executor and plan.

        Prints the plan's warnings, and records the change if the engine stores changes. If the
        client executes the plan, it runs only the actions that `select` returns. An outdated plan
        is computed again; PlanOutdated is raised after MAX_PLAN_ATTEMPTS attempts.
        """
        context = self._context
        convergence = make_convergence(context, self._project, display, self._options, self._flags)
        changes = ProjectChanges(context.api, self._project.name, display, context.warn)
        is_stored = bool(self._options.apply.command) and changes.refresh_head()
        for _ in range(MAX_PLAN_ATTEMPTS):
            executor, plan = convergence.plan(changes if is_stored else None)
            if plan.has_rolling_updates and not is_stored and changes.refresh_head():
                is_stored = True  # `run` and `watch` are stored changes only if they update
                continue
            print_warnings(context, plan)
            try:
                if plan.is_run_by_engine:
                    request = self._make_request(changes, executor, plan)
                    executor.prepare_for_engine(plan)
                    changes.deploy(request, is_attached=self._options.is_attached)
                else:
                    with self._record(changes, executor, plan) if is_stored else nullcontext():
                        self._apply_from_client(executor, select(plan), display)
            except PlanOutdated:
                continue
            except SampanError:
                if self._jobs and not is_stored:
                    self._jobs.warn_of_other_versions()
                raise
            return executor, plan
        raise PlanOutdated(self._project.name)

    def _make_request(
        self, changes: ProjectChanges, executor: PlanExecutor, plan: ProjectPlan
    ) -> DeployRequestJson:
        """Build the engine's request for a change, with a new change ID.

        Its keys are `Id`, `Command`, `Last` (the last known change), `Seen` (the observed container
        IDs) and `Target`, which includes the jobs and the atomic and wait settings.
        """
        project = self._project
        options = self._options
        atomic = is_atomic(project, by_default=options.plan.atomic)
        wait = self._flags.get_bool("wait")
        is_checked = atomic or not (wait or options.is_attached or self._is_scale)
        checked = frozenset(
            name
            for name, service in project.services.items()
            if is_checked
            and is_updated_by_engine(project, service, by_default=options.plan.rolling)
        )
        builder = TargetBuilder(executor, plan)
        target = builder.build(checked)
        target["IsAtomic"] = atomic and plan.is_run_by_engine
        target["Wait"] = wait
        target["Jobs"] = (
            self._jobs.make_target_entries(executor.project, builder.names) if self._jobs else []
        )
        return {
            "Id": make_change_id(),
            "Command": self._command,
            "Last": changes.last_number,
            "Seen": [container.id for container in executor.observed.containers],
            "Target": target,
        }

    def _record(
        self, changes: ProjectChanges, executor: PlanExecutor, plan: ProjectPlan
    ) -> AbstractContextManager[None]:
        """Return a context manager that records a client-executed change on the engine.

        It also holds the project's lock if the plan replaces or removes containers, or changes the
        jobs of a project that has containers.
        """
        request = self._make_request(changes, executor, plan)
        # The engine must see the containers and jobs that a rollback would restore.
        has_jobs = request["Target"]["Jobs"] and request["Seen"]
        is_replacing = has_jobs or any(action.kind in _REMOVING_KINDS for action in plan.actions)
        return changes.hold_lock(request) if is_replacing else changes.record(request)

    def _apply_from_client(
        self, executor: PlanExecutor, plan: ProjectPlan, display: StepDisplay
    ) -> None:
        """Execute the plan from the client, update the jobs, and wait for the containers.

        --wait waits until all services are running or healthy. Otherwise a detached `up` waits only
        for the newly started containers of rolling-update services.
        """
        options = self._options
        executor.run(plan)
        if self._jobs:
            self._jobs.apply(executor.project, executor.containers.map_names(), display)
        if self._flags.get_bool("wait"):
            containers = executor.containers.group_by_service()
            wait_until_running(
                self._context.api, self._project, display, containers, options.apply.wait_timeout_s
            )
        elif options.plan.start and not (options.is_attached or self._is_scale):
            executor.await_new_containers(rolling=options.plan.rolling)


def converge(
    context: ComposeContext,
    project: Project,
    display: StepDisplay,
    options: UpOptions,
    flags: Flags,
) -> PlanExecutor:
    """Bring services up for `run` or `watch`, and return an executor that knows their containers.

    These commands handle Ctrl-C themselves, leave jobs alone, and await no first start.
    """
    options = replace(options, is_attached=True)
    executor, plan = Deployment(context, project, options, flags, with_jobs=False).run(display)
    if plan.is_run_by_engine:
        executor.containers = ProjectContainers(list_containers(context.api, project.name))
    return executor
