"""stop, restart, kill, pause, unpause and rm of existing containers.

Stopping goes in reverse order of dependency, and independent services run side by side. Without the
project's files, the order comes from the containers' labels.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager
from functools import partial

from sampan.compose.api import EngineApi
from sampan.compose.apply.hooks import Heard, run_hooks, stop
from sampan.compose.apply.parallel import UNLIMITED, ParallelStep, run_steps
from sampan.compose.apply.progress import Progress, name_container, report_step
from sampan.compose.model.attributes import LifecycleHook
from sampan.compose.model.labels import DEPENDENCIES, parse_dependencies
from sampan.compose.model.model import Project
from sampan.compose.plan.observe import ObservedContainer
from sampan.compose.plan.ordering import list_dependencies

Act = Callable[[ObservedContainer], None]


def map_dependencies(
    project: Project | None, containers: Iterable[ObservedContainer]
) -> dict[str, set[str]]:
    """Return each service's dependencies, from the files or else from containers' labels."""
    found: dict[str, set[str]] = {}
    for container in containers:
        text = container.labels.get(DEPENDENCIES, "")
        found.setdefault(container.service, set()).update(parse_dependencies(text))
    if project is not None:
        for name, service in project.all_services().items():
            found[name] = set(list_dependencies(service))
    return found


def act_in_order(
    containers: Sequence[ObservedContainer],
    needs: Mapping[str, set[str]],
    act: Act,
    *,
    reverse: bool = False,
    limit: int = UNLIMITED,
) -> None:
    """Call `act` for each container in threads: after its dependencies, or (`reverse`) before."""
    before: dict[str, set[str]] = {}
    for service, needed in needs.items():
        for other in needed:
            first, then = (service, other) if reverse else (other, service)
            if first != then:
                before.setdefault(then, set()).add(first)
    reached = _close_transitively(before)
    by_service: dict[str, list[str]] = {}
    for container in containers:
        by_service.setdefault(container.service, []).append(container.id)
    steps = []
    for container in containers:
        after = {
            identity
            for service in reached.get(container.service, ())
            for identity in by_service.get(service, ())
        }
        steps.append(ParallelStep(container.id, partial(act, container), frozenset(after)))
    run_steps(steps, limit)


def _close_transitively(direct: Mapping[str, set[str]]) -> dict[str, set[str]]:
    """Return each service's direct and indirect entries: those between may have no containers."""
    found = {}
    for service in direct:
        seen: set[str] = set()
        pending = list(direct[service])
        while pending:
            other = pending.pop()
            if other not in seen and other != service:
                seen.add(other)
                pending += direct.get(other, ())
        found[service] = seen
    return found


class ProjectContainerVerbs:
    """Operations on a project's containers, with hooks and reports of progress."""

    def __init__(
        self,
        api: EngineApi,
        progress: Progress,
        project: Project | None,
        *,
        timeout_s: int | None = None,
        heard: Heard | None = None,
    ) -> None:
        self._api = api
        self._progress = progress
        self._project = project
        self._timeout_s = timeout_s
        self._heard = heard

    def _get_hooks(self, container: ObservedContainer, kind: str) -> Sequence[LifecycleHook]:
        """Return the "pre_stop" or "post_start" hooks of the container's service."""
        if self._project is None:
            return ()
        service = self._project.all_services().get(container.service)
        hooks: Sequence[LifecycleHook] = getattr(service, kind) if service else ()
        return hooks

    def _report(
        self, container: ObservedContainer, begun: str, done: str
    ) -> AbstractContextManager[None]:
        """Return a context that reports `begun` on entry, and `done` or an error on exit."""
        subject = name_container(container.name)
        return report_step(self._progress, subject, begun, done, failed=f"Error while {begun}")

    def stop(self, container: ObservedContainer) -> None:
        hooks = self._get_hooks(container, "pre_stop")
        with self._report(container, "Stopping", "Stopped"):
            stop(self._api, container, hooks, self._timeout_s, self._heard)

    def restart(self, container: ObservedContainer) -> None:
        run = partial(run_hooks, self._api, container.service, container.id)
        with self._report(container, "Restarting", "Started"):
            if container.running:
                run(self._get_hooks(container, "pre_stop"))
            self._api.restart_container(container.id, self._timeout_s)
            run(self._get_hooks(container, "post_start"))

    def kill(self, container: ObservedContainer, signal: str) -> None:
        with self._report(container, "Killing", "Killed"):
            self._api.kill_container(container.id, signal)

    def pause(self, container: ObservedContainer) -> None:
        with self._report(container, "Pausing", "Paused"):
            self._api.pause_container(container.id)

    def unpause(self, container: ObservedContainer) -> None:
        with self._report(container, "Unpausing", "Unpaused"):
            self._api.unpause_container(container.id)

    def remove(self, container: ObservedContainer, *, volumes: bool = False) -> None:
        with self._report(container, "Removing", "Removed"):
            self._api.remove_container(container.id, volumes=volumes, force=True)
