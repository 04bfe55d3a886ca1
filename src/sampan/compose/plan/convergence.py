"""`up` and `create` as a whole: observe, files, images, plan, apply.

Images are planned and fetched first, because their IDs determine which containers change. A dry run
applies nothing, so its container plan is based on the current images.
"""

import time
from collections.abc import Sequence
from functools import partial
from typing import Protocol

from sampan.client.access_labels import require_access_label_support, require_egress_support
from sampan.compose.api import EngineApi
from sampan.compose.apply.apply import ApplyOptions, PlanExecutor
from sampan.compose.apply.changes import ProjectChanges
from sampan.compose.apply.conditions import (
    COMPLETED,
    RUNNING_OR_HEALTHY,
    AwaitedContainer,
    ConditionWaiter,
)
from sampan.compose.apply.parallel import gather
from sampan.compose.apply.progress import Progress
from sampan.compose.apply.translate import check_supported, get_service_image_name
from sampan.compose.load.start_hooks import list_hook_containers
from sampan.compose.model.label_checks import check_egress_placement
from sampan.compose.model.model import ComposeService, Project
from sampan.compose.model.updates import (
    is_atomic,
    is_updated_by_engine,
    read_snapshot_setting,
    read_update_settings,
)
from sampan.compose.plan.actions import ActionKind, PlanAction, ProjectPlan, Subject
from sampan.compose.plan.images import BUILD, ImagePlanOptions, list_auxiliary_images, plan_images
from sampan.compose.plan.observe import ObservedImage, ObservedProject, observe, observe_images
from sampan.compose.plan.ordering import is_awaited
from sampan.compose.plan.plan import PlanOptions, plan_up
from sampan.compose.plan.restart_policies import list_restart_warnings
from sampan.compose.plan.stack_conflicts import check_stack_conflicts
from sampan.compose.plan.uploads import observe_files
from sampan.errors import SampanError
from sampan.lib.records import LightRecord, replace
from sampan.wire.extensions.features import (
    CHANGE_CONTROL,
    DATA_ROLLBACK,
    PROJECT_CHANGES,
    ROLLING_UPDATES,
)


class ImageProvider(Protocol):
    """A source of images; one thread calls it for builds, many for pulls."""

    def pull(self, service: ComposeService, reference: str) -> None:
        """Pull an image for a service. Raises SampanError."""
        ...

    def build(self, services: Sequence[ComposeService]) -> None:
        """Build the services' images in order. Raises SampanError."""
        ...


class UpOptions(LightRecord, frozen=True, kw_only=True):
    """All options of one `up`."""

    images: ImagePlanOptions = ImagePlanOptions()
    plan: PlanOptions = PlanOptions()
    apply: ApplyOptions = ApplyOptions()
    is_attached: bool = False  # the client attaches to new containers before it starts them


class DryRun(LightRecord, frozen=True):
    """The result of a dry run: the actions on images, and the plan."""

    images: tuple[PlanAction, ...]
    plan: ProjectPlan


class Convergence:
    """The steps that bring a project to the desired state."""

    def __init__(
        self,
        api: EngineApi,
        project: Project,
        progress: Progress,
        images: ImageProvider,
        options: UpOptions,
    ) -> None:
        self._api = api
        # scheduled jobs need their images, networks and volumes, but no containers
        jobs = {name: job for name, job in project.jobs.items() if job.schedule}
        self._project = replace(project, services={**project.services, **jobs})
        self._progress = progress
        self._images = images
        plan = replace(options.plan, untouched=options.plan.untouched.union(jobs))
        self._options = replace(options, plan=plan)
        self._prepared: Project | None = None  # set once files and images are ready
        self._fetched: dict[str, ObservedImage] = {}

    def _observe(self) -> ObservedProject:
        """Reject unsupported services, then fetch the project's state from the engine.

        Also raises for invalid update settings, and for access labels that the engine does not
        support.
        """
        for service in self._project.services.values():
            check_supported(service)
            read_update_settings(self._project, service)
            require_access_label_support(self._api.client, service.labels)
            check_egress_placement(self._project, service)
            for hook in list_hook_containers(service):
                require_egress_support(self._api.client, hook.labels)
        services = self._project.services.values()
        references = [get_service_image_name(self._project, service) for service in services]
        references += [image for service in services for image in list_auxiliary_images(service)]
        observed = observe(self._api, self._project, references)
        check_stack_conflicts(self._api, self._project, observed)
        return observed

    def _require_features(self, plan: ProjectPlan) -> None:
        """Raise EngineTooOld if the engine does not support the plan's updates or snapshots."""
        for action in plan.actions:
            if action.kind is ActionKind.REPLACE:
                self._api.client.require(ROLLING_UPDATES, "a rolling update")
                if is_atomic(self._project, by_default=self._options.plan.atomic):
                    self._api.client.require(PROJECT_CHANGES, "an atomic update")
            is_update = action.kind in {ActionKind.REPLACE, ActionKind.RECREATE}
            if (
                is_update
                and action.container
                and read_snapshot_setting(self._project, action.key) == "true"
            ):
                self._api.client.require(DATA_ROLLBACK, "a snapshot before an update")

    def _get_image_options(self) -> ImagePlanOptions:
        """Return the options for pulling and building, stamped with the current time."""
        return replace(self._options.images, now_s=time.time())

    def plan_dry_run(self) -> DryRun:
        """Plan the images and the rest without changing anything."""
        project, observed = observe_files(self._api, self._project, self._observe())
        images = plan_images(project, observed.images, self._get_image_options())
        stores_changes = self._api.client.has_feature(PROJECT_CHANGES)
        return DryRun(
            tuple(images), self._plan_up(project, observed, stores_changes=stores_changes)
        )

    def plan(self, changes: ProjectChanges | None = None) -> tuple[PlanExecutor, ProjectPlan]:
        """Pull and build the images, then return the plan for the rest, with its executor.

        Also uploads files. With `changes`, waits for any running change before planning. A second
        call only plans again.
        """
        observed = None
        if self._prepared is None:
            self._prepared, observed = self._prepare()
        if observed is None or (changes and changes.running):
            if changes:
                changes.await_idle()
            _, observed = observe_files(self._api, self._project, self._observe())
        project = self._prepared
        options = self._options.apply
        if changes:
            options = replace(options, command="")  # the caller records the change
            # Another deploy may have moved the tags since our build.
            if self._list_engine_updated():
                observed = replace(observed, images={**observed.images, **self._fetched})
        plan = self._plan_up(project, observed, stores_changes=changes is not None)
        executor_class = PlanExecutor
        if not plan.is_run_by_engine and (options.command or plan.has_rolling_updates):
            from sampan.compose.fallback.executor import FallbackExecutor

            executor_class = FallbackExecutor
        return executor_class(self._api, project, observed, self._progress, options), plan

    def _prepare(self) -> tuple[Project, ObservedProject | None]:
        """Upload files, pull and build images, and return the project and its state.

        The state is None if an upload or an image action made it stale.
        """
        project, observed = observe_files(self._api, self._project, self._observe())
        if project.sent_paths:
            from sampan.compose.apply.uploads import upload_files

            project = upload_files(self._api, project, self._progress)
        actions = plan_images(self._project, observed.images, self._get_image_options())
        if actions:
            fetch_images(self._project, actions, self._images, self._options.apply.parallel)
            self._fetched = observe_images(self._api, [action.name for action in actions])
        return project, None if actions or project.sent_paths else observed

    def _list_engine_updated(self) -> set[str]:
        """Return the names of the services whose containers the engine updates."""
        services = self._project.services
        rolling = self._options.plan.rolling
        return {
            name
            for name in services
            if is_updated_by_engine(self._project, services[name], by_default=rolling)
        }

    def _plan_for_engine(self, project: Project, observed: ObservedProject) -> ProjectPlan:
        """Plan a deploy with update settings, for the engine if it can perform all steps.

        The plan is marked `is_run_by_engine` only if it updates a container, or creates one while
        the client is not attached. If a released engine can't perform a step, the result is an
        ordinary plan with a warning.
        """
        options = self._options.plan
        plan = plan_up(project, observed, replace(options, can_replace_units=True))
        kinds = {ActionKind.REPLACE}
        if not self._options.is_attached:
            kinds |= {ActionKind.CREATE, ActionKind.RECREATE, ActionKind.STOP}
        if not any(
            action.subject is Subject.CONTAINER and action.kind in kinds for action in plan.actions
        ):
            return plan
        reason = next(filter(None, map(_explain_client_step, plan.actions)), "")
        if not reason or self._api.client.has_feature(CHANGE_CONTROL):
            return replace(plan, is_run_by_engine=True)
        plan = plan_up(project, observed, options)
        warning = (
            f"{reason}, so this deploy needs its client until it ends, "
            "and is not rolled back automatically"
        )
        return replace(plan, warnings=(*plan.warnings, warning))

    def _plan_up(
        self, project: Project, observed: ObservedProject, *, stores_changes: bool
    ) -> ProjectPlan:
        """Return the plan with its warnings and, if it has rolling updates, their preview.

        Plans for the engine if it `stores_changes`, containers are to be started, and it updates
        any service. Raises EngineTooOld if the engine does not support the plan.
        """
        if stores_changes and self._options.plan.start and self._list_engine_updated():
            plan = self._plan_for_engine(project, observed)
        else:
            plan = plan_up(project, observed, self._options.plan)
        self._require_features(plan)
        restart_warnings = list_restart_warnings(project, self._options.plan.untouched)
        warnings = (*observed.warnings, *plan.warnings, *restart_warnings)
        plan = replace(plan, warnings=(*warnings, *self._list_stale_warnings(observed)))
        if plan.has_rolling_updates:
            from sampan.compose.plan.preview import add_update_preview  # few plans have updates

            return add_update_preview(self._api, project, observed, plan)
        return plan

    def _list_stale_warnings(self, observed: ObservedProject) -> list[str]:
        """Return a warning for each built image that is older than its source files.

        Returns [] with `--build` or `--no-build`, and skips services whose pull policy is `build`.
        """
        options = self._options.images
        services = [service for service in self._project.services.values() if service.build]
        if options.build or options.no_build or not services:
            return []
        from sampan.compose.plan.stale_images import (
            find_stale_warning,  # loads the builder's parser
        )

        warnings = []
        for service in services:
            image = observed.images.get(get_service_image_name(self._project, service))
            if image and (options.pull or service.pull_policy) != BUILD:
                warnings.append(find_stale_warning(self._project, service, image))
        return list(filter(None, warnings))


def fetch_images(
    project: Project, actions: Sequence[PlanAction], images: ImageProvider, parallel: int = 0
) -> None:
    """Pull images in parallel, then build those that need a build or failed to pull.

    Raises SampanError if a build or a non-optional pull fails.
    """
    pulls = [action for action in actions if action.kind is ActionKind.PULL]
    failed: set[str] = set()

    def pull(action: PlanAction) -> None:
        try:
            images.pull(project.services[action.key], action.name)
        except SampanError:
            if not action.optional:
                raise
            failed.add(action.name)

    if pulls:
        gather([partial(pull, action) for action in pulls], parallel)
    builds = [
        project.services[action.key]
        for action in actions
        if action.kind is ActionKind.BUILD and (not action.optional or action.name in failed)
    ]
    if builds:
        images.build(builds)


def _explain_client_step(action: PlanAction) -> str:
    """Return why an engine without the feature `change-control` can't perform an action, or ""."""
    if action.subject is not Subject.CONTAINER and action.kind is ActionKind.RECREATE:
        return f"{action.subject} {action.name} is replaced"
    if action.container and action.container.name != action.name:
        return f"container {action.container.name} gets a different name"
    return ""


def wait_until_running(
    api: EngineApi,
    project: Project,
    progress: Progress,
    containers: dict[str, list[AwaitedContainer]],
    timeout_s: float,
) -> None:
    """Wait until every service is running or healthy, or completed if another depends on that.

    `containers` are listed by service. Waits for all services in parallel, reports progress, and
    raises the first failure or timeout.
    """
    waiter = ConditionWaiter(api, progress, timeout_s)
    gather(
        [
            partial(
                waiter.wait_until, containers.get(name, []), choose_final_condition(project, name)
            )
            for name in project.services
        ]
    )


def choose_final_condition(project: Project, name: str) -> str:
    """Return COMPLETED if another service awaits completion, else RUNNING_OR_HEALTHY."""
    return COMPLETED if is_awaited(project, name) else RUNNING_OR_HEALTHY
