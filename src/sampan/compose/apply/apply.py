"""Execute a plan: each action is a step that runs as soon as its prerequisites have finished.

To recreate a container safely, the new container is created under a temporary name, the old one is
stopped and removed, and the new one is renamed. If stopping or removing the old container fails,
the new one is removed. After a crash, the next plan detects the interrupted replacement by its
labels, keeps the newer container and renames it.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial

from sampan.compose.api import EngineApi, Json, ignore_not_found
from sampan.compose.apply.batch import CreateStartPair, follow_batch, make_batch_entry, plan_batch
from sampan.compose.apply.conditions import (
    HEALTHY,
    ConditionWaiter,
    await_started_dependencies,
    requires_wait,
)
from sampan.compose.apply.containers import ProjectContainers
from sampan.compose.apply.hooks import HookOutputHandler, run_hooks, stop_with_hooks
from sampan.compose.apply.injection import inject_files
from sampan.compose.apply.mounts import pin_mounted_images
from sampan.compose.apply.parallel import UNLIMITED, ParallelStep, gather, run_steps
from sampan.compose.apply.progress import (
    Progress,
    StepReporter,
    format_container_subject,
    report_container_step,
    report_step,
)
from sampan.compose.apply.readiness import await_ready
from sampan.compose.apply.references import hash_resolved_service, resolve_references
from sampan.compose.apply.resources import (
    list_inherited_volumes,
    make_network_body,
    make_volume_body,
    read_endpoint,
)
from sampan.compose.apply.translate import (
    CreateInputs,
    choose_platform,
    get_service_image_name,
    make_create_body,
)
from sampan.compose.model.model import ComposeService, Project
from sampan.compose.model.updates import is_updated_by_engine
from sampan.compose.plan.actions import (
    STARTING_ACTIONS,
    ActionKind,
    PlanAction,
    ProjectPlan,
    Subject,
    find_outdated_ids,
)
from sampan.compose.plan.observe import ObservedContainer, ObservedProject
from sampan.errors import SampanError
from sampan.lib.records import LightRecord, replace


class ApplyOptions(LightRecord, frozen=True, kw_only=True):
    """Options of a plan's execution.

    `stop_timeout_s` overrides each container's timeout. `renew_volumes` starts anonymous volumes
    empty. If `command` is set, the project's history records replacements under that name.
    """

    stop_timeout_s: int | None = None
    wait_timeout_s: float = 0
    renew_volumes: bool = False
    parallel: int = UNLIMITED
    command: str = ""


class PlanExecutor:
    """Executor of one plan. The images must already exist (see `convergence`)."""

    def __init__(
        self,
        api: EngineApi,
        project: Project,
        observed: ObservedProject,
        progress: Progress,
        options: ApplyOptions,
    ) -> None:
        self._api = api
        self.project = project  # includes the uploaded files
        self.observed = observed
        self._progress = progress
        self.options = options
        self._waiter = ConditionWaiter(api, progress, options.wait_timeout_s)
        self._removed_ids: set[str] = set()
        self._stopped_ids: set[str] = set()
        self._suspended: list[ObservedContainer] = []  # dependents first
        self._started_services: set[str] = set()
        # The containers that need no readiness check.
        self._checked_ids = {
            container.id for container in observed.containers if container.is_running
        }
        self._injected_ids: set[str] = set()
        self._outdated_ids: frozenset[str] = frozenset()
        self.on_hook_output: HookOutputHandler | None = None  # gets the output of hooks
        self.containers = ProjectContainers(observed.containers)
        self.warnings: list[str] = []

    def set_progress(self, progress: Progress) -> None:
        """Send further reports to this display, and restart the wait timeout."""
        self._progress = progress
        self._waiter = ConditionWaiter(self._api, progress, self.options.wait_timeout_s)

    def run(self, plan: ProjectPlan) -> None:
        """Execute a plan without rolling updates. A failure restarts the suspended containers."""
        self._run_actions(plan)
        started = {action.key for action in plan.actions if action.kind in STARTING_ACTIONS}
        members = self.containers.group_by_service()
        await_started_dependencies(self._waiter, self.project, started, members)

    def _run_actions(self, plan: ProjectPlan) -> None:
        self._outdated_ids = find_outdated_ids(plan)
        actions = (
            self._try_batch_start(plan) if self.options.parallel == UNLIMITED else plan.actions
        )
        steps = [self._make_step(action) for action in actions]
        try:
            run_steps(self._add_waits(plan, steps), self.options.parallel)
        except KeyboardInterrupt:
            for hook in list(self.containers.hooks):
                self._api.remove_container(hook, force=True)
            raise
        except SampanError:
            self._resume_after_failure()
            raise

    def prepare_for_engine(self, plan: ProjectPlan) -> None:
        """Create missing networks and volumes, and copy files into kept stopped containers."""
        resource_actions = [
            action
            for action in plan.actions
            if action.subject is not Subject.CONTAINER and action.kind is ActionKind.CREATE
        ]
        keep_actions = [action for action in plan.actions if action.kind is ActionKind.KEEP]
        run_steps(
            [
                self._make_step(replace(action, after=frozenset()))
                for action in resource_actions + keep_actions
            ]
        )
        for action in keep_actions:
            if action.container and not action.container.is_alive:  # `create` copies no files
                inject_files(
                    self._api, self.project, self.project.services[action.key], action.container.id
                )

    def _resume_after_failure(self) -> None:
        """Start the unselected containers that a failed plan has left stopped."""
        for container in reversed(self._suspended.copy()):
            with suppress(SampanError):  # the step reports it; the plan's error is raised
                self._resume(container)

    def await_new_containers(self, *, rolling: bool) -> None:
        """Wait for containers of rolling-update services that were started, not replaced."""
        checks = [
            partial(await_ready, self._api, self._progress, member.name)
            for name, members in self.containers.group_by_service().items()
            for member in members
            if member.id not in self._checked_ids
            and name in self.project.services
            and is_updated_by_engine(self.project, self.project.services[name], by_default=rolling)
        ]
        gather(checks)

    def _try_batch_start(self, plan: ProjectPlan) -> Sequence[PlanAction]:
        """If batchable, run the other actions and try one batch request; return what remains."""
        pairs = plan_batch(self.project, plan)
        if not pairs:
            return plan.actions
        batch_ids = {action.id for pair in pairs for action in (pair.create, pair.start)}
        others = [action for action in plan.actions if action.id not in batch_ids]
        entries: list[Json] = []
        entries_step = ParallelStep(
            "requests", lambda: entries.extend(self._make_batch_entry(pair) for pair in pairs)
        )
        run_steps([*(self._make_step(action) for action in others), entries_step])
        results = self._api.create_and_start(entries)
        if results is None:
            return [action for action in plan.actions if action.id in batch_ids]
        self.warnings.extend(follow_batch(results, pairs, self._progress, self.containers))
        return ()

    def _make_batch_entry(self, pair: CreateStartPair) -> Json:
        service = self.project.services[pair.create.key]
        config = self.make_create_request(service, pair.create, None)
        return make_batch_entry(self.project, pair, config)

    def _make_step(self, action: PlanAction) -> ParallelStep:
        """Wrap a plan's action as a step that runs after the actions it depends on."""
        handler = getattr(self, f"{action.kind}_{action.subject}")  # such as `create_network`
        return ParallelStep(action.id, partial(handler, action), action.after)

    def _add_waits(self, plan: ProjectPlan, steps: list[ParallelStep]) -> list[ParallelStep]:
        """Return the steps with a service's dependencies and hooks awaited before its starts."""
        starts = {
            action.id: action.key for action in plan.actions if action.kind in STARTING_ACTIONS
        }
        updated_services = {
            action.key for action in plan.actions if action.kind is ActionKind.REPLACE
        }
        waits: dict[str, ParallelStep] = {}
        with_waits = []
        for step in steps:
            service = self.project.services[starts[step.name]] if step.name in starts else None
            if service and (
                service.pre_start or any(map(requires_wait, service.depends_on.values()))
            ):
                name = f"prepare the start of {service.name}"
                wait = partial(
                    self._prepare_start, service, uses_update=service.name in updated_services
                )
                waits.setdefault(name, ParallelStep(name, wait, step.after))
                step = ParallelStep(step.name, step.run, step.after | {name})
            with_waits.append(step)
        return [*waits.values(), *with_waits]

    def _prepare_start(self, service: ComposeService, *, uses_update: bool) -> None:
        """Await dependencies, then run `pre_start` hooks."""
        dependencies = {
            name: dependency
            for name, dependency in service.depends_on.items()
            if dependency.required or name in self.project.services
        }
        self._waiter.wait_for_dependencies(
            service.name, dependencies, self.containers.group_by_service()
        )
        self._run_pre_start(service, uses_update=uses_update)

    def _run_pre_start(self, service: ComposeService, *, uses_update: bool) -> None:
        if service.pre_start:
            from sampan.compose.apply.start_hooks import PreStartHookRunner

            hooks = PreStartHookRunner(
                self._api, self.project, self.containers, self._progress, self.on_hook_output
            )
            hooks.run(service, uses_update=uses_update)

    # Networks and volumes

    def create_network(self, action: PlanAction) -> None:
        network = self.project.networks[action.key]
        with report_step(self._progress, f"Network {action.name}", "Creating", "Created"):
            self._api.create_network(make_network_body(self.project, action.key, network))

    def recreate_network(self, action: PlanAction) -> None:
        """Replace a network: stop outdated containers, disconnect all, reconnect the kept ones."""
        observed_network = self.observed.networks[action.name]
        members = [
            container
            for container in self.observed.containers
            if observed_network.id in container.networks
        ]
        for container in members:
            if container.is_running and container.id in self._outdated_ids - self._stopped_ids:
                self._stop(container)
        attached = (
            observed_network.containers | {container.id for container in members}
        ) - self._removed_ids
        endpoints = {
            container_id: read_endpoint(self._api, container_id, action.name)
            for container_id in attached
        }
        for container_id in attached:
            self._api.disconnect(observed_network.id, container_id)
        self._api.remove_network(observed_network.id)
        StepReporter(self._progress, f"Network {action.name}").done("Removed")
        self.create_network(action)
        for container_id, endpoint in endpoints.items():
            if container_id not in self._outdated_ids:
                self._api.connect(action.name, container_id, endpoint)

    def create_volume(self, action: PlanAction) -> None:
        volume = self.project.volumes[action.key]
        with report_step(self._progress, f"Volume {action.name}", "Creating", "Created"):
            self._api.create_volume(make_volume_body(self.project, action.key, volume))

    def recreate_volume(self, action: PlanAction) -> None:
        """Replace a volume by an empty one, removing the project's containers that mount it."""
        for container in self.observed.containers:
            if action.name in container.volumes and container.id not in self._removed_ids:
                self._remove(container)
        self._api.remove_volume(action.name)
        self.create_volume(action)

    # Containers

    def create_container(self, action: PlanAction) -> None:
        with report_container_step(self._progress, action.name, "Creating", "Created"):
            self._create(action, action.name)

    def recreate_container(self, action: PlanAction) -> None:
        """Replace the container as the module describes; only create it if the old one is gone."""
        old = action.container
        assert old is not None
        if old.id in self._removed_ids:
            self.create_container(action)
            return
        hooks = () if old.id in self._stopped_ids else self.project.services[action.key].pre_stop
        with report_container_step(self._progress, action.name, "Recreate", "Recreated"):
            new_id = self._create(action, f"{old.id[:12]}_{action.name}", replaced=old)
            try:
                if old.is_running:  # hooks run first: they may fail, or need the dependents
                    run_hooks(self._api, old.service, old.id, hooks)
                self._stop_pid_dependents(old)
                self._api.stop_container(old.id, self.options.stop_timeout_s)
                self._api.remove_container(old.id)
            except SampanError:
                with suppress(SampanError):
                    self._api.remove_container(new_id, force=True)
                self.containers.drop(new_id)
                raise
            self.containers.drop(old.id)
            self._api.rename_container(new_id, action.name)
            self.containers.put(action.key, new_id, action.name)

    def _stop_pid_dependents(self, owner: ObservedContainer) -> None:
        """Stop outdated containers in the owner's PID namespace, before the kernel kills them."""
        for dependent in self.observed.containers:
            service = self.project.services.get(dependent.service)
            is_inside = service and service.pid == f"service:{owner.service}"
            if (
                is_inside
                and dependent.is_running
                and dependent.id in self._outdated_ids - self._stopped_ids
            ):
                self._stop_pid_dependents(dependent)
                with ignore_not_found():  # a surplus replica is removed at the same time
                    self._stop(dependent)

    def _create(
        self, action: PlanAction, name: str, replaced: ObservedContainer | None = None
    ) -> str:
        """Create and record a container, copy in uploaded secrets, and return its id."""
        service = self.project.services[action.key]
        body = self.make_create_request(service, action, replaced)
        response = self._api.create_container(name, choose_platform(self.project, service), body)
        self.warnings.extend(response.get("Warnings") or ())
        container = str(response["Id"])
        if any(secret.source in self.project.sent_secrets for secret in service.secrets):
            self._inject_or_remove(service, container)
        self.containers.put(service.name, container, name)
        return container

    def _inject_or_remove(self, service: ComposeService, container: str) -> None:
        """Copy the files into a new container, or remove it: a later `start` uploads no secrets."""
        try:
            inject_files(self._api, self.project, service, container)
        except BaseException:
            with suppress(SampanError):
                self._api.remove_container(container, force=True)
            raise
        self._injected_ids.add(container)

    def make_create_request(
        self,
        service: ComposeService,
        action: PlanAction,
        replaced: ObservedContainer | None,
        names: Mapping[str, Sequence[str]] | None = None,
    ) -> Json:
        """Build a create request that inherits from `replaced`, and may refer to future `names`."""
        resolved = resolve_references(service, names or self.containers.map_ids())
        image = self.observed.images.get(get_service_image_name(self.project, service))
        image_volumes = image.volumes if image else frozenset()
        volume_source = None if self.options.renew_volumes else replaced
        inputs = CreateInputs(
            number=action.number,
            name=action.name,
            config_hash=hash_resolved_service(resolved),
            image=image.id if image else "",
            image_volumes=image_volumes,
            inherited=list_inherited_volumes(self._api, service, image_volumes, volume_source),
            links=names or self.containers.map_names(),
            replaces=f"{service.name}-{action.number}" if replaced else "",
        )
        ids = {name: image.id for name, image in self.observed.images.items()}
        return make_create_body(self.project, pin_mounted_images(resolved, ids), inputs)

    def start_container(self, action: PlanAction) -> None:
        """Copy secrets and configs into the container, start it and run its post_start hooks."""
        service = self.project.services[action.key]
        container = self.containers.resolve_id(action.key, action.name)
        with report_container_step(self._progress, action.name, "Starting", "Started"):
            if container not in self._injected_ids:
                inject_files(self._api, self.project, service, container)
            self._api.start_container(container)
            self._started_services.add(service.name)
            run_hooks(self._api, service.name, container, service.post_start, self.on_hook_output)

    def suspend_container(self, action: PlanAction) -> None:
        """Stop an unselected container, which must run again even if the plan fails."""
        assert action.container is not None
        self._stop(action.container)
        self._suspended.append(action.container)

    def resume_container(self, action: PlanAction) -> None:
        """Start an unselected container again, once its restarted dependencies are healthy."""
        assert action.container is not None
        service = self.project.get_all_services().get(action.key)
        dependencies = {
            name: dependency
            for name, dependency in (service.depends_on if service else {}).items()
            if dependency.condition == HEALTHY and name in self._started_services
        }
        self._waiter.wait_for_dependencies(
            action.key, dependencies, self.containers.group_by_service()
        )
        self._resume(action.container)

    def _resume(self, container: ObservedContainer) -> None:
        """Start a suspended container, and run its `post_start` hooks; it is tried only once."""
        self._suspended.remove(container)
        service = self.project.get_all_services().get(container.service)
        hooks = service.post_start if service else ()
        with report_container_step(self._progress, container.name, "Starting", "Started"):
            self._api.start_container(container.id)
            self._started_services.add(container.service)
            run_hooks(self._api, container.service, container.id, hooks, self.on_hook_output)

    def stop_container(self, action: PlanAction) -> None:
        """Stop the action's container after its `pre_stop` hooks."""
        assert action.container is not None
        self._stop(action.container)

    def _stop(self, container: ObservedContainer) -> None:
        """Stop a container after its `pre_stop` hooks, and report the progress."""
        service = self.project.get_all_services().get(container.service)
        hooks = service.pre_stop if service else ()
        with report_container_step(self._progress, container.name, "Stopping", "Stopped"):
            stop_with_hooks(self._api, container, hooks, self.options.stop_timeout_s)
            self._stopped_ids.add(container.id)

    def remove_container(self, action: PlanAction) -> None:
        """Stop the action's container after its `pre_stop` hooks, and remove it."""
        assert action.container is not None
        self._remove(action.container)

    def _remove(self, container: ObservedContainer) -> None:
        """Stop and remove a container, and forget it."""
        self._stop(container)
        with report_container_step(self._progress, container.name, "Removing", "Removed"):
            self._api.remove_container(container.id, force=True)
        self._removed_ids.add(container.id)
        self.containers.drop(container.id)

    def rename_container(self, action: PlanAction) -> None:
        assert action.container is not None
        self._api.rename_container(action.container.id, action.name)
        self.containers.put(action.key, action.container.id, action.name)

    def keep_container(self, action: PlanAction) -> None:
        """Report a container that needs no change as running."""
        if action.container is not None and action.container.is_running:
            StepReporter(self._progress, format_container_subject(action.name)).done("Running")
