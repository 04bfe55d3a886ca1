"""New containers created and started in one request, `POST /sampan/containers`.

Step-by-step execution takes two requests per container, and starts nothing until all containers are
created. The batch request is used for plans that only create and start containers and need no
client action in between. Other plans run step by step, as do all plans if the engine does not
support or rejects the request.
"""

from collections.abc import Iterable, Sequence

from sampan.client.errors import EngineError
from sampan.compose.api import Json
from sampan.compose.apply.conditions import requires_wait
from sampan.compose.apply.containers import ProjectContainers
from sampan.compose.apply.injection import list_injected
from sampan.compose.apply.progress import Progress, StepReporter, format_container_subject
from sampan.compose.apply.translate import choose_platform
from sampan.compose.model.model import ComposeService, Project
from sampan.compose.plan.actions import ActionKind, PlanAction, ProjectPlan, Subject
from sampan.compose.plan.ordering import list_references
from sampan.lib.records import LightRecord


class CreateStartPair(LightRecord, frozen=True):
    """A container's create and start actions; `after` names containers that must start first."""

    create: PlanAction
    start: PlanAction
    after: frozenset[str]


def plan_batch(project: Project, plan: ProjectPlan) -> Sequence[CreateStartPair]:
    """Return the plan's containers, dependencies first; () unless all fit in one request.

    Apart from kept containers, each must be only created and started, and be `_is_batchable`.
    """
    actions = [action for action in plan.actions if action.subject is Subject.CONTAINER]
    actions = [action for action in actions if action.kind is not ActionKind.KEEP]
    creations = {action.name: action for action in actions if action.kind is ActionKind.CREATE}
    starts = {action.id: action for action in actions if action.kind is ActionKind.START}
    if len(creations) + len(starts) != len(actions) or not starts:
        return ()
    if creations.keys() != {action.name for action in starts.values()}:
        return ()
    if not all(
        _is_batchable(project, project.services[action.key]) for action in creations.values()
    ):
        return ()
    return [
        CreateStartPair(
            creations[start.name],
            start,
            frozenset(starts[name].name for name in start.after if name in starts),
        )
        for start in starts.values()
    ]


def _is_batchable(project: Project, service: ComposeService) -> bool:
    """Return whether a service needs no other container's ID, condition, hook or copied file."""
    return not (
        list_references(service)
        or service.pre_start
        or service.post_start
        or any(requires_wait(dependency) for dependency in service.depends_on.values())
        or list_injected(project, service)
    )


def make_batch_entry(project: Project, pair: CreateStartPair, config: Json) -> Json:
    """Build one container's entry in the batch request: Name, Platform, After and Config."""
    return {
        "Name": pair.create.name,
        "Platform": choose_platform(project, project.services[pair.create.key]),
        "After": sorted(pair.after),
        "Config": config,
    }


def follow_batch(
    results: Iterable[Json],
    pairs: Sequence[CreateStartPair],
    progress: Progress,
    containers: ProjectContainers,
) -> list[str]:
    """Report the engine's results as single steps would, and return its warnings.

    Adds created containers to `containers`. Raises the first EngineError after the stream ends.
    """
    waiting = {pair.create.name: pair for pair in pairs}
    services = {pair.create.name: pair.create.key for pair in pairs}
    reporters = {name: StepReporter(progress, format_container_subject(name)) for name in services}
    for reporter in reporters.values():
        reporter.working("Creating")
    warnings: list[str] = []
    created: set[str] = set()
    started: set[str] = set()
    first_error: EngineError | None = None
    for result in results:
        name = result["Name"]
        if "Id" in result:
            warnings += result["Warnings"]
            containers.put(services[name], result["Id"], name)
            reporters[name].done("Created")
            created.add(name)
        elif "Error" in result:
            error = EngineError(result["Error"]["Status"], result["Error"]["Message"])
            reporters[name].failed(detail=error.message)
            first_error = first_error or error
        else:
            reporters[name].done("Started")
            started.add(name)
        for ready_name in [
            name for name in created & waiting.keys() if waiting[name].after <= started
        ]:
            del waiting[ready_name]
            if first_error is None:
                reporters[ready_name].working("Starting")
    if first_error is not None:
        raise first_error
    return warnings
