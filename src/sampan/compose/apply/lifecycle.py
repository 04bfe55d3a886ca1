"""stop, start, restart, kill, pause, unpause and rm of containers that exist.

Stopping goes in reverse order of dependency, starting in order; independent services run side by
side. Without the project's files the order comes from the containers' own labels.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager
from functools import partial

from sampan.compose.api import EngineApi
from sampan.compose.apply.hooks import Heard, run_hooks, stop
from sampan.compose.apply.parallel import UNLIMITED, Step, run_steps
from sampan.compose.apply.progress import Progress, container_subject, report_step
from sampan.compose.model.attributes import Hook
from sampan.compose.model.labels import DEPENDENCIES, parse_dependencies
from sampan.compose.model.model import Project
from sampan.compose.plan.observe import ObservedContainer
from sampan.compose.plan.ordering import dependencies

Act = Callable[[ObservedContainer], None]


def dependency_map(
    project: Project | None, containers: Iterable[ObservedContainer]
) -> dict[str, set[str]]:
    """What each service depends on: as the files say, else as the labels do."""
    found: dict[str, set[str]] = {}
    for container in containers:
        text = container.labels.get(DEPENDENCIES, "")
        found.setdefault(container.service, set()).update(parse_dependencies(text))
    if project is not None:
        for name, service in project.all_services().items():
            found[name] = set(dependencies(service))
    return found


def in_order(
    containers: Sequence[ObservedContainer],
    needs: Mapping[str, set[str]],
    act: Act,
    *,
    reverse: bool = False,
    limit: int = UNLIMITED,
) -> None:
    """Calls `act` for each: those of a service after those it needs, or (`reverse`) before."""
    before: dict[str, set[str]] = {}
    for service, needed in needs.items():
        for other in needed:
            first, then = (service, other) if reverse else (other, service)
            if first != then:
                before.setdefault(then, set()).add(first)
    reached = _closure(before)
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
        steps.append(Step(container.id, partial(act, container), frozenset(after)))
    run_steps(steps, limit)


def _closure(direct: Mapping[str, set[str]]) -> dict[str, set[str]]:
    """Services between two may have no containers: the order holds over them."""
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


class Lifecycle:
    """One verb on many containers, with progress."""

    def __init__(
        self,
        api: EngineApi,
        progress: Progress,
        project: Project | None,
        *,
        timeout_s: int | None = None,
        heard: Heard | None = None,
    ) -> None:
        """`heard` gets what hooks print."""
        self._api = api
        self._progress = progress
        self._project = project
        self._timeout_s = timeout_s
        self._heard = heard

    def _hooks(self, container: ObservedContainer, kind: str) -> Sequence[Hook]:
        if self._project is None:
            return ()
        service = self._project.all_services().get(container.service)
        hooks: Sequence[Hook] = getattr(service, kind) if service else ()
        return hooks

    def _report(
        self, container: ObservedContainer, begun: str, done: str
    ) -> AbstractContextManager[None]:
        subject = container_subject(container.name)
        return report_step(self._progress, subject, begun, done, failed=f"Error while {begun}")

    def stop(self, container: ObservedContainer) -> None:
        hooks = self._hooks(container, "pre_stop")
        with self._report(container, "Stopping", "Stopped"):
            stop(self._api, container, hooks, self._timeout_s, self._heard)

    def restart(self, container: ObservedContainer) -> None:
        run = partial(run_hooks, self._api, container.service, container.id)
        with self._report(container, "Restarting", "Started"):
            if container.running:
                run(self._hooks(container, "pre_stop"))
            self._api.restart_container(container.id, self._timeout_s)
            run(self._hooks(container, "post_start"))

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
