"""New containers brought up at one request, with an engine that can (ours).

Step by step takes two requests a container, and nothing is started before everything is made. The
engine can do better when it's told all at once: see server/routers/together.py. It's for plans that
only make and start containers which need nothing of us in between; all others, and all engines
that don't know the request or refuse it as a whole, go step by step.
"""

from collections.abc import Iterable, Mapping, Sequence

from sampan.client.errors import EngineError
from sampan.compose.api import Json
from sampan.compose.apply.conditions import is_waited_for
from sampan.compose.apply.containers import Containers
from sampan.compose.apply.progress import Progress, Reporter, container_subject
from sampan.compose.model.model import Project, Service
from sampan.compose.plan.actions import Action, Kind, Plan, Subject
from sampan.compose.plan.ordering import references
from sampan.lib.records import Record


class Pair(Record, frozen=True):
    """A container's creation and start; `after` are names of others that start before."""

    create: Action
    start: Action
    after: frozenset[str]


def find_pairs(project: Project, plan: Plan) -> Sequence[Pair]:
    """All containers of the plan, dependencies first; none if one of them has to go its own way."""
    ours = [one for one in plan.actions if one.subject is Subject.CONTAINER]
    ours = [one for one in ours if one.kind is not Kind.KEEP]
    creations = {one.name: one for one in ours if one.kind is Kind.CREATE}
    starts = {one.id: one for one in ours if one.kind is Kind.START}
    if len(creations) + len(starts) != len(ours) or not starts:
        return ()
    if creations.keys() != {one.name for one in starts.values()}:
        return ()
    if not all(_needs_nothing(project, project.services[one.key]) for one in creations.values()):
        return ()
    return [
        Pair(
            creations[start.name],
            start,
            frozenset(starts[name].name for name in start.after if name in starts),
        )
        for start in starts.values()
    ]


def _needs_nothing(project: Project, service: Service) -> bool:
    """Neither another container's id, nor a condition, a hook, or a file before the start."""
    return not (
        references(service)
        or service.post_start
        or any(is_waited_for(how) for how in service.depends_on.values())
        or any(_is_injected(project.secrets, one.source) for one in service.secrets)
        or any(_is_injected(project.configs, one.source) for one in service.configs)
    )


def _is_injected(files: Mapping[str, object], name: str) -> bool:
    found = files[name]
    return not (getattr(found, "file", "") or getattr(found, "external", False))


def follow(
    news: Iterable[Json], pairs: Sequence[Pair], progress: Progress, containers: Containers
) -> list[str]:
    """Until all is done; the engine's warnings. Raises the first failure, once the rest has ended.

    Reports what going step by step would report.
    """
    waiting = {pair.create.name: pair for pair in pairs}
    services = {pair.create.name: pair.create.key for pair in pairs}
    reporters = {name: Reporter(progress, container_subject(name)) for name in services}
    for reporter in reporters.values():
        reporter.working("Creating")
    warnings: list[str] = []
    created: set[str] = set()
    started: set[str] = set()
    failure: EngineError | None = None
    for one in news:
        name = one["Name"]
        if "Id" in one:
            warnings += one["Warnings"]
            containers.put(services[name], one["Id"], name)
            reporters[name].done("Created")
            created.add(name)
        elif "Error" in one:
            error = EngineError(one["Error"]["Status"], one["Error"]["Message"])
            reporters[name].failed(detail=error.message)
            failure = failure or error
        else:
            reporters[name].done("Started")
            started.add(name)
        for other in [name for name in created & waiting.keys() if waiting[name].after <= started]:
            del waiting[other]
            if failure is None:
                reporters[other].working("Starting")
    if failure is not None:
        raise failure
    return warnings
