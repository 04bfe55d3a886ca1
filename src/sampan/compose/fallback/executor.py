"""Execute a plan with rolling updates, one request for each container."""

from functools import cached_property

from sampan.compose.apply.apply import PlanExecutor
from sampan.compose.apply.translate import (
    choose_platform,
)
from sampan.compose.fallback.rolling import (
    join_failures,
    make_stage_callbacks,
    record_actions,
    replace_container,
)
from sampan.compose.model.model import ComposeService
from sampan.compose.plan.actions import (
    PlanAction,
    ProjectPlan,
)
from sampan.errors import SampanError


class FallbackExecutor(PlanExecutor):
    """Also replaces running containers, and records that in a released engine's history."""

    @cached_property
    def _failed_updates(self) -> list[SampanError]:
        return []

    def run(self, plan: ProjectPlan) -> None:
        with record_actions(self._api, self.project, self.options.command, plan.actions):
            super().run(plan)

    def _run_actions(self, plan: ProjectPlan) -> None:
        try:
            super()._run_actions(plan)
        except SampanError as error:
            if self._failed_updates:
                raise join_failures([*self._failed_updates, error]) from error
            raise
        if self._failed_updates:
            raise join_failures(self._failed_updates)

    def _run_pre_start(self, service: ComposeService, *, uses_update: bool) -> None:
        if not (uses_update and self._failed_updates):
            super()._run_pre_start(service, uses_update=uses_update)

    def replace_container(self, action: PlanAction) -> None:
        """Ask the engine to replace a running container.

        A failure skips later updates, but is raised only by `run`: recreated containers must start.
        """
        old = action.container
        service = self.project.services[action.key]
        assert old is not None
        if self._failed_updates:
            return
        request = {
            "Config": self.make_create_request(service, action, old),
            "Platform": choose_platform(self.project, service),
            "RenewVolumes": self.options.renew_volumes,
            "StopTimeout": self.options.stop_timeout_s,
            "IsPrepared": bool(service.pre_start),
        }
        pauses = make_stage_callbacks(self._api, self.project, service)
        try:
            new_id = replace_container(self._api, self._progress, action.name, request, pauses)
        except SampanError as error:
            self._failed_updates.append(error)
            return
        self._checked_ids.add(new_id)
        self.containers.drop(old.id)
        self.containers.put(action.key, new_id, action.name)

    def restart_container(self, action: PlanAction) -> None:
        """Stop and start the container, with its hooks; do nothing if an update has failed."""
        if not self._failed_updates:
            self.stop_container(action)
            self.start_container(action)
