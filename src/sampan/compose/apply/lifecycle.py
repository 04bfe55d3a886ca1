"""stop, restart, kill, pause, unpause and rm of existing containers.

Containers stop in reverse dependency order, and independent services are handled in parallel.
Without the project's files, the order comes from the containers' labels.
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from functools import partial

from sampan.compose.api import EngineApi
from sampan.compose.apply.hooks import HookOutputHandler, run_hooks, stop_with_hooks
from sampan.compose.apply.parallel import UNLIMITED, ParallelStep, run_steps
from sampan.compose.apply.progress import Progress, format_container_subject, report_step
from sampan.compose.model.attributes import LifecycleHook
from sampan.compose.model.labels import DEPENDENCIES, parse_dependencies
from sampan.compose.model.model import Project
from sampan.compose.plan.observe import ObservedContainer
from sampan.compose.plan.ordering import list_dependencies
from sampan.lib.records import LightRecord

ContainerAction = Callable[[ObservedContainer], None]


class ProjectContainerOperations(LightRecord, frozen=True):
    """Operations on a project's containers, with hooks and reports of progress."""

    api: EngineApi
    progress: Progress
    project: Project | None
    timeout_s: int | None = None
    # The callback for the output of `pre_stop` hooks.
    on_hook_output: HookOutputHandler | None = None

    def run_in_dependency_order(
        self,
        containers: Sequence[ObservedContainer],
        action: ContainerAction,
        *,
        reverse: bool = False,
        limit: int = UNLIMITED,
    ) -> None:
        """Call `action` for each container in threads: after its dependencies, or in `reverse`."""
        direct: dict[str, set[str]] = {}
        for container in containers:
            text = container.labels.get(DEPENDENCIES, "")
            direct.setdefault(container.service, set()).update(parse_dependencies(text))
        for name, service in self.project.get_all_services().items() if self.project else ():
            direct[name] = set(list_dependencies(service))
        transitive = {service: _list_transitive_dependencies(service, direct) for service in direct}

        def must_wait(container: ObservedContainer, other: ObservedContainer) -> bool:
            dependent, dependency = (other, container) if reverse else (container, other)
            return dependency.service in transitive[dependent.service]

        after = {
            container.id: frozenset(
                candidate.id for candidate in containers if must_wait(container, candidate)
            )
            for container in containers
        }
        run_steps(
            [
                ParallelStep(container.id, partial(action, container), after[container.id])
                for container in containers
            ],
            limit,
        )

    def _get_hooks(self, container: ObservedContainer, kind: str) -> Sequence[LifecycleHook]:
        """Return the "pre_stop" or "post_start" hooks of the container's service."""
        service = self.project and self.project.get_all_services().get(container.service)
        hooks: Sequence[LifecycleHook] = getattr(service, kind) if service else ()
        return hooks

    def _report(
        self, container: ObservedContainer, start_text: str, done_text: str
    ) -> AbstractContextManager[None]:
        """Return a context that reports the step's start, and its success or error on exit."""
        subject = format_container_subject(container.name)
        return report_step(
            self.progress, subject, start_text, done_text, error_text=f"Error while {start_text}"
        )

    def stop(self, container: ObservedContainer) -> None:
        """Run the `pre_stop` hooks if the container is running, then stop it."""
        hooks = self._get_hooks(container, "pre_stop")
        with self._report(container, "Stopping", "Stopped"):
            stop_with_hooks(self.api, container, hooks, self.timeout_s, self.on_hook_output)

    def restart(self, container: ObservedContainer) -> None:
        """Restart the container between its `pre_stop` (if running) and `post_start` hooks."""
        run = partial(run_hooks, self.api, container.service, container.id)
        with self._report(container, "Restarting", "Started"):
            if container.is_running:
                run(self._get_hooks(container, "pre_stop"))
            self.api.restart_container(container.id, self.timeout_s)
            run(self._get_hooks(container, "post_start"))

    def kill(self, container: ObservedContainer, signal: str) -> None:
        with self._report(container, "Killing", "Killed"):
            self.api.kill_container(container.id, signal)

    def pause(self, container: ObservedContainer) -> None:
        with self._report(container, "Pausing", "Paused"):
            self.api.pause_container(container.id)

    def unpause(self, container: ObservedContainer) -> None:
        with self._report(container, "Unpausing", "Unpaused"):
            self.api.unpause_container(container.id)

    def remove(self, container: ObservedContainer, *, volumes: bool = False) -> None:
        """Force-remove the container without hooks; `volumes` includes its anonymous volumes."""
        with self._report(container, "Removing", "Removed"):
            self.api.remove_container(container.id, volumes=volumes, force=True)


def _list_transitive_dependencies(service: str, direct: Mapping[str, set[str]]) -> set[str]:
    """Return a service's transitive dependencies; intermediate ones may have no containers."""
    seen: set[str] = set()
    pending = list(direct[service])
    while pending:
        other = pending.pop()
        if other not in seen and other != service:
            seen.add(other)
            pending += direct.get(other, ())
    return seen
