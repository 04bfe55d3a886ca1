"""New containers created and started in one request, `POST /sampan/containers`.

Step-by-step execution takes two requests per container, and starts nothing until all containers are
created. The batch request is used for plans that only create and start containers and need no
client action in between. Other plans run step by step, as do all plans if the engine does not
support or rejects the request.
"""

from collections.abc import Iterable, Sequence

from sampan.client.errors import EngineError
from sampan.compose.api import Json
from sampan.compose.apply.conditions import is_waited_for
from sampan.compose.apply.containers import ProjectContainers
from sampan.compose.apply.injection import list_injected
from sampan.compose.apply.progress import Progress, StepReporter, name_container
from sampan.compose.model.model import ComposeService, Project
from sampan.compose.plan.actions import ActionKind, PlanAction, ProjectPlan, Subject
from sampan.compose.plan.ordering import list_references
from sampan.lib.records import LightRecord


class Pair(LightRecord, frozen=True):
    """A container's create and start actions; `after` names containers that must start first."""

    create: PlanAction
    start: PlanAction
    after: frozenset[str]


def find_pairs(project: Project, plan: ProjectPlan) -> Sequence[Pair]:
    """Return the plan's containers, dependencies first; () unless all fit in one request."""
    ours = [action for action in plan.actions if action.subject is Subject.CONTAINER]
    ours = [action for action in ours if action.kind is not ActionKind.KEEP]
    creations = {action.name: action for action in ours if action.kind is ActionKind.CREATE}
    starts = {action.id: action for action in ours if action.kind is ActionKind.START}
    if len(creations) + len(starts) != len(ours) or not starts:
        return ()
    if creations.keys() != {action.name for action in starts.values()}:
        return ()
    if not all(
        _needs_nothing(project, project.services[action.key]) for action in creations.values()
    ):
        return ()
    return [
        Pair(
            creations[start.name],
            start,
            frozenset(starts[name].name for name in start.after if name in starts),
        )
        for start in starts.values()
    ]


def _needs_nothing(project: Project, service: ComposeService) -> bool:
    """Return whether a service needs no other container's ID, condition, hook or copied file."""
    return not (
        list_references(service)
        or service.pre_start
        or service.post_start
        or any(is_waited_for(how) for how in service.depends_on.values())
        or list_injected(project, service)
    )


def follow(
    news: Iterable[Json], pairs: Sequence[Pair], progress: Progress, containers: ProjectContainers
) -> list[str]:
    """Report the engine's results as single steps would, and return its warnings.

    Adds created containers to `containers`. Raises the first EngineError after the stream ends.
    """
    waiting = {pair.create.name: pair for pair in pairs}
    services = {pair.create.name: pair.create.key for pair in pairs}
    reporters = {name: StepReporter(progress, name_container(name)) for name in services}
    for reporter in reporters.values():
        reporter.working("Creating")
    warnings: list[str] = []
    created: set[str] = set()
    started: set[str] = set()
    failure: EngineError | None = None
    for report in news:
        name = report["Name"]
        if "Id" in report:
            warnings += report["Warnings"]
            containers.put(services[name], report["Id"], name)
            reporters[name].done("Created")
            created.add(name)
        elif "Error" in report:
            error = EngineError(report["Error"]["Status"], report["Error"]["Message"])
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
