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
from sampan.compose.apply.batch import Pair, find_pairs, follow
from sampan.compose.apply.conditions import HEALTHY, ConditionWaiter, is_waited_for
from sampan.compose.apply.containers import ProjectContainers
from sampan.compose.apply.hooks import Heard, run_hooks, stop
from sampan.compose.apply.injection import inject
from sampan.compose.apply.mounts import name_images_by_id
from sampan.compose.apply.parallel import UNLIMITED, ParallelStep, gather, run_steps
from sampan.compose.apply.progress import Progress, StepReporter, name_container, report_step
from sampan.compose.apply.references import hash_resolved_service, resolve_references
from sampan.compose.apply.resources import make_network_body, make_volume_body
from sampan.compose.apply.rolling import (
    await_ready,
    join_failures,
    plan_pauses,
    record_change,
    replace_container,
)
from sampan.compose.apply.translate import (
    CreateInputs,
    choose_platform,
    make_create_body,
    name_image,
)
from sampan.compose.model.model import ComposeService, Project
from sampan.compose.model.updates import is_rolled, read_snapshot
from sampan.compose.plan.actions import ActionKind, PlanAction, ProjectPlan, Subject
from sampan.compose.plan.observe import ObservedContainer, ObservedProject
from sampan.errors import SampanError
from sampan.lib.records import LightRecord, replace

STARTING = frozenset({ActionKind.START, ActionKind.REPLACE, ActionKind.RESTART})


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


class Apply:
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
        self._waiting = ConditionWaiter(api, progress, options.wait_timeout_s)
        self._gone: set[str] = set()
        self._stopped: set[str] = set()
        self._suspended: list[ObservedContainer] = []  # dependents first
        self._started_services: set[str] = set()
        self._rolled: set[str] = set()  # the new containers of updates
        self._injected: set[str] = set()
        self._replaced: frozenset[str] = frozenset()
        self.heard: Heard | None = None  # gets the output of hooks
        self._failed_updates: list[SampanError] = []
        self.containers = ProjectContainers(observed.containers)
        self.warnings: list[str] = []

    def progress_to(self, progress: Progress) -> None:
        """Send further reports to this display."""
        self._progress = progress
        self._waiting = ConditionWaiter(self._api, progress, self.options.wait_timeout_s)

    def run(self, plan: ProjectPlan) -> None:
        """Execute and record the plan. After a failure, restart suspended containers and raise."""
        self._replaced = frozenset(
            action.container.id
            for action in plan.actions
            if action.container is not None
            and action.kind in {ActionKind.RECREATE, ActionKind.REMOVE}
        )
        actions = self._bring_up(plan) if self.options.parallel == UNLIMITED else plan.actions
        steps = [self._make_step(action) for action in actions]
        kinds = {ActionKind.RECREATE, ActionKind.REPLACE}
        going = {
            action.container.id: action.key
            for action in actions
            if action.container and action.kind in kinds
        }
        saved = [
            future for future, key in going.items() if read_snapshot(self.project, key) == "true"
        ]
        is_rolling = any(action.kind is ActionKind.REPLACE for action in actions)
        name, command = self.project.name, self.options.command
        with record_change(self._api, name, command, [*going], saved, is_rolling=is_rolling):
            try:
                run_steps(self._add_waits(plan, steps), self.options.parallel)
            except KeyboardInterrupt:
                for hook in list(self.containers.hooks):
                    self._api.remove_container(hook, force=True)
                raise
            except SampanError as error:
                self._resume_after_failure()
                if self._failed_updates:
                    raise join_failures([*self._failed_updates, error]) from error
                raise
            if self._failed_updates:
                raise join_failures(self._failed_updates)
            self._check_started_dependencies(plan)

    def prepare_for_engine(self, plan: ProjectPlan) -> None:
        """Run the steps that affect no running container; the engine performs the rest."""
        own = [action for action in plan.actions if action.subject is not Subject.CONTAINER]
        kept = [action for action in plan.actions if action.kind is ActionKind.KEEP]
        run_steps([self._make_step(replace(action, after=frozenset())) for action in own + kept])
        for action in kept:
            if action.container and not action.container.alive:  # `create` copies no files
                inject(self._api, self.project, self.project.services[action.key], action.name)

    def _resume_after_failure(self) -> None:
        """Start the unselected containers that a failed plan has left stopped."""
        for container in reversed(self._suspended.copy()):
            with suppress(SampanError):  # the step reports it; the plan's error is raised
                self._resume(container)

    def _check_started_dependencies(self, plan: ProjectPlan) -> None:
        """Wait for the newly started dependencies of services that kept running."""
        started = {action.key for action in plan.actions if action.kind in STARTING}
        members = self.containers.members()
        checks = []
        for name, service in self.project.services.items():
            wanted = {
                other: how
                for other, how in service.depends_on.items()
                if other in started and is_waited_for(how)
            }
            if wanted and name in members and name not in started:
                checks.append(partial(self._waiting.dependencies, name, wanted, members))
        gather(checks)

    def check_new(self, *, rolling: bool) -> None:
        """Wait for containers of rolling-update services that were started, not replaced."""
        known = {
            container.id for container in self.observed.containers if container.running
        } | self._rolled
        checks = [
            partial(await_ready, self._api, self._progress, member.name)
            for name, members in self.containers.members().items()
            for member in members
            if member.id not in known
            and name in self.project.services
            and is_rolled(self.project, self.project.services[name], by_default=rolling)
        ]
        gather(checks)

    def _bring_up(self, plan: ProjectPlan) -> Sequence[PlanAction]:
        """Try to run the plan with one create-and-start request; return the remaining actions."""
        pairs = find_pairs(self.project, plan)
        if not pairs:
            return plan.actions
        done = {action.id for pair in pairs for action in (pair.create, pair.start)}
        others = [action for action in plan.actions if action.id not in done]
        wanted: list[Json] = []
        asking = ParallelStep(
            "requests", lambda: wanted.extend(self._make_batch_entry(pair) for pair in pairs)
        )
        run_steps([*(self._make_step(action) for action in others), asking])
        news = self._api.bring_up(wanted)
        if news is None:
            return [action for action in plan.actions if action.id in done]
        self.warnings.extend(follow(news, pairs, self._progress, self.containers))
        return ()

    def _make_batch_entry(self, pair: Pair) -> Json:
        """Build one container's entry in the request that creates and starts several."""
        service = self.project.services[pair.create.key]
        return {
            "Name": pair.create.name,
            "Platform": choose_platform(self.project, service),
            "After": sorted(pair.after),
            "Config": self.make_body(service, pair.create, None),
        }

    def _make_step(self, action: PlanAction) -> ParallelStep:
        """Wrap a plan's action as a step that runs after the actions it depends on."""
        act = getattr(self, f"{action.kind}_{action.subject}")  # such as `create_network`
        return ParallelStep(action.id, partial(act, action), action.after)

    def _add_waits(self, plan: ProjectPlan, steps: list[ParallelStep]) -> list[ParallelStep]:
        """Return the steps with a service's dependencies and hooks awaited before its starts."""
        starts = {action.id: action.key for action in plan.actions if action.kind in STARTING}
        rolled = {action.key for action in plan.actions if action.kind is ActionKind.REPLACE}
        waits: dict[str, ParallelStep] = {}
        with_waits = []
        for step in steps:
            service = self.project.services[starts[step.name]] if step.name in starts else None
            if service and (
                service.pre_start or any(map(is_waited_for, service.depends_on.values()))
            ):
                name = f"prepare the start of {service.name}"
                wait = partial(self._prepare_start, service, is_rolled=service.name in rolled)
                waits.setdefault(name, ParallelStep(name, wait, step.after))
                step = ParallelStep(step.name, step.run, step.after | {name})
            with_waits.append(step)
        return [*waits.values(), *with_waits]

    def _prepare_start(self, service: ComposeService, *, is_rolled: bool) -> None:
        """Wait for the service's dependencies, then run its `pre_start` hooks."""
        wanted = {
            name: how
            for name, how in service.depends_on.items()
            if how.required or name in self.project.services
        }
        self._waiting.dependencies(service.name, wanted, self.containers.members())
        if service.pre_start and not (is_rolled and self._failed_updates):
            from sampan.compose.apply.start_hooks import StartHooks

            hooks = StartHooks(self._api, self.project, self.containers, self._progress, self.heard)
            hooks.run(service, is_rolled=is_rolled)

    # Networks and volumes

    def create_network(self, action: PlanAction) -> None:
        network = self.project.networks[action.key]
        with report_step(self._progress, f"Network {action.name}", "Creating", "Created"):
            self._api.create_network(make_network_body(self.project, action.key, network))

    def recreate_network(self, action: PlanAction) -> None:
        """Replace a network: disconnect its containers, and reconnect those that are kept."""
        observed_network = self.observed.networks[action.name]
        there = [
            container
            for container in self.observed.containers
            if observed_network.id in container.networks
        ]
        for container in there:
            if container.running and container.id in self._replaced - self._stopped:
                self._stop(container)
        attached = (
            observed_network.containers | {container.id for container in there}
        ) - self._gone
        points = {identity: self._read_endpoint(identity, action.name) for identity in attached}
        for identity in attached:
            self._api.disconnect(observed_network.id, identity)
        self._api.remove_network(observed_network.id)
        StepReporter(self._progress, f"Network {action.name}").done("Removed")
        self.create_network(action)
        for identity, point in points.items():
            if identity not in self._replaced:
                self._api.connect(action.name, identity, point)

    def _read_endpoint(self, container: str, network: str) -> Json:
        """Return the settings with which a container was connected to a network."""
        known = self._api.inspect_container(container)["NetworkSettings"]["Networks"]
        wanted = ("Aliases", "Links", "IPAMConfig", "DriverOpts", "GwPriority")
        return {name: value for name, value in known[network].items() if name in wanted and value}

    def create_volume(self, action: PlanAction) -> None:
        volume = self.project.volumes[action.key]
        with report_step(self._progress, f"Volume {action.name}", "Creating", "Created"):
            self._api.create_volume(make_volume_body(self.project, action.key, volume))

    def recreate_volume(self, action: PlanAction) -> None:
        """Replace a volume by an empty one, removing the project's containers that mount it."""
        for container in self.observed.containers:
            if action.name in container.volumes and container.id not in self._gone:
                self._remove(container)
        self._api.remove_volume(action.name)
        self.create_volume(action)

    # Containers

    def create_container(self, action: PlanAction) -> None:
        with report_step(self._progress, name_container(action.name), "Creating", "Created"):
            self._create(action, action.name)

    def recreate_container(self, action: PlanAction) -> None:
        """Create the new container under a temporary name, remove the old one, rename the new."""
        old = action.container
        assert old is not None
        if old.id in self._gone:
            self.create_container(action)
            return
        hooks = () if old.id in self._stopped else self.project.services[action.key].pre_stop
        with report_step(self._progress, name_container(action.name), "Recreate", "Recreated"):
            new = self._create(action, f"{old.id[:12]}_{action.name}", replaced=old)
            try:
                if old.running:  # hooks run first: they may fail, or need the sharers
                    run_hooks(self._api, old.service, old.id, hooks)
                self._stop_sharers(old)
                self._api.stop_container(old.id, self.options.stop_timeout_s)
                self._api.remove_container(old.id)
            except SampanError:
                with suppress(SampanError):
                    self._api.remove_container(new, force=True)
                self.containers.drop(new)
                raise
            self.containers.drop(old.id)
            self._api.rename_container(new, action.name)
            self.containers.put(action.key, new, action.name)

    def _stop_sharers(self, owner: ObservedContainer) -> None:
        """Stop outdated containers in the owner's PID namespace, before the kernel kills them."""
        for sharer in self.observed.containers:
            service = self.project.services.get(sharer.service)
            is_inside = service and service.pid == f"service:{owner.service}"
            if is_inside and sharer.running and sharer.id in self._replaced - self._stopped:
                self._stop_sharers(sharer)
                with ignore_not_found():  # a surplus replica is removed at the same time
                    self._stop(sharer)

    def replace_container(self, action: PlanAction) -> None:
        """Ask the engine to replace a running container.

        A failure skips later updates, but is raised only by `run`: recreated containers must start.
        """
        old, service = action.container, self.project.services[action.key]
        assert old is not None
        if self._failed_updates:
            return
        request = {
            "Config": self.make_body(service, action, old),
            "Platform": choose_platform(self.project, service),
            "RenewVolumes": self.options.renew_volumes,
            "StopTimeout": self.options.stop_timeout_s,
            "IsPrepared": bool(service.pre_start),
        }
        pauses = plan_pauses(self._api, self.project, service)
        try:
            new = replace_container(self._api, self._progress, action.name, request, pauses)
        except SampanError as error:
            self._failed_updates.append(error)
            return
        self._rolled.add(new)
        self.containers.drop(old.id)
        self.containers.put(action.key, new, action.name)

    def restart_container(self, action: PlanAction) -> None:
        if not self._failed_updates:
            self.stop_container(action)
            self.start_container(action)

    def _create(
        self, action: PlanAction, name: str, replaced: ObservedContainer | None = None
    ) -> str:
        """Create the action's container under `name`, record it, and return its id."""
        service = self.project.services[action.key]
        body = self.make_body(service, action, replaced)
        answer = self._api.create_container(name, choose_platform(self.project, service), body)
        self.warnings.extend(answer.get("Warnings") or ())
        container = str(answer["Id"])
        if any(secret.source in self.project.sent_secrets for secret in service.secrets):
            self._inject_at_once(service, container)
        self.containers.put(service.name, container, name)
        return container

    def _inject_at_once(self, service: ComposeService, container: str) -> None:
        """Copy the files into a new container, or remove it: a later `start` uploads no secrets."""
        try:
            inject(self._api, self.project, service, container)
        except BaseException:
            with suppress(SampanError):
                self._api.remove_container(container, force=True)
            raise
        self._injected.add(container)

    def make_body(
        self,
        service: ComposeService,
        action: PlanAction,
        replaced: ObservedContainer | None,
        names: Mapping[str, Sequence[str]] | None = None,
    ) -> Json:
        """Build a create request that inherits from `replaced`, and may refer to future `names`."""
        known = resolve_references(service, names or self.containers.ids())
        image = self.observed.images.get(name_image(self.project, service))
        image_volumes = image.volumes if image else frozenset()
        around = CreateInputs(
            number=action.number,
            name=action.name,
            config_hash=hash_resolved_service(known),
            image=image.id if image else "",
            image_volumes=image_volumes,
            inherited=self._list_inherited(service, image_volumes, replaced),
            links=names or self.containers.names(),
            replaces=f"{service.name}-{action.number}" if replaced else "",
        )
        ids = {name: image.id for name, image in self.observed.images.items()}
        return make_create_body(self.project, name_images_by_id(known, ids), around)

    def _list_inherited(
        self,
        service: ComposeService,
        image_volumes: frozenset[str],
        replaced: ObservedContainer | None,
    ) -> Sequence[Json]:
        """Return the replaced container's volumes, so that anonymous ones carry over."""
        anonymous = any(v.type == "volume" and not v.source for v in service.volumes)
        if replaced is None or self.options.renew_volumes or not (anonymous or image_volumes):
            return ()
        mounts = self._api.inspect_container(replaced.id).get("Mounts") or ()
        return [
            {"Type": "volume", "Source": mount["Name"], "Target": mount["Destination"]}
            | ({} if mount.get("RW", True) else {"ReadOnly": True})
            for mount in mounts
            if mount["Type"] == "volume"
        ]

    def start_container(self, action: PlanAction) -> None:
        """Copy secrets and configs into the container, start it and run its post_start hooks."""
        service = self.project.services[action.key]
        container = self.containers.find(action.key, action.name)
        with report_step(self._progress, name_container(action.name), "Starting", "Started"):
            if container not in self._injected:
                inject(self._api, self.project, service, container)
            self._api.start_container(container)
            self._started_services.add(service.name)
            run_hooks(self._api, service.name, container, service.post_start, self.heard)

    def suspend_container(self, action: PlanAction) -> None:
        """Stop an unselected container, which must run again even if the plan fails."""
        assert action.container is not None
        self._stop(action.container)
        self._suspended.append(action.container)

    def resume_container(self, action: PlanAction) -> None:
        """Start an unselected container again, once its restarted dependencies are healthy."""
        assert action.container is not None
        service = self.project.all_services().get(action.key)
        wanted = {
            name: how
            for name, how in (service.depends_on if service else {}).items()
            if how.condition == HEALTHY and name in self._started_services
        }
        self._waiting.dependencies(action.key, wanted, self.containers.members())
        self._resume(action.container)

    def _resume(self, container: ObservedContainer) -> None:
        self._suspended.remove(container)
        service = self.project.all_services().get(container.service)
        hooks = service.post_start if service else ()
        with report_step(self._progress, name_container(container.name), "Starting", "Started"):
            self._api.start_container(container.id)
            self._started_services.add(container.service)
            run_hooks(self._api, container.service, container.id, hooks, self.heard)

    def stop_container(self, action: PlanAction) -> None:
        assert action.container is not None
        self._stop(action.container)

    def _stop(self, container: ObservedContainer) -> None:
        """Stop a container after its `pre_stop` hooks, and report the progress."""
        service = self.project.all_services().get(container.service)
        hooks = service.pre_stop if service else ()
        with report_step(self._progress, name_container(container.name), "Stopping", "Stopped"):
            stop(self._api, container, hooks, self.options.stop_timeout_s)
            self._stopped.add(container.id)

    def remove_container(self, action: PlanAction) -> None:
        assert action.container is not None
        self._remove(action.container)

    def _remove(self, container: ObservedContainer) -> None:
        """Stop and remove a container, and forget it."""
        self._stop(container)
        with report_step(self._progress, name_container(container.name), "Removing", "Removed"):
            self._api.remove_container(container.id, force=True)
        self._gone.add(container.id)
        self.containers.drop(container.id)

    def rename_container(self, action: PlanAction) -> None:
        assert action.container is not None
        self._api.rename_container(action.container.id, action.name)
        self.containers.put(action.key, action.container.id, action.name)

    def keep_container(self, action: PlanAction) -> None:
        """Report a container that needs no change as running."""
        if action.container is not None and action.container.running:
            StepReporter(self._progress, name_container(action.name)).done("Running")
