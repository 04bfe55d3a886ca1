"""Ask the engine to replace a container, and record such changes in the project's history.

The engine completes or reverts the replacement even without the client. It waits where a service
needs the client: to copy secrets and configs, and to run hooks.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from functools import partial

from sampan.client.errors import EngineError
from sampan.compose.api import EngineApi, Json
from sampan.compose.apply.hooks import run_hooks
from sampan.compose.apply.injection import inject_files, list_injected
from sampan.compose.apply.progress import Progress, StepReporter, format_container_subject
from sampan.compose.model.model import ComposeService, Project
from sampan.compose.model.updates import read_snapshot_setting
from sampan.compose.plan.actions import ActionKind, PlanAction
from sampan.errors import Conflict, SampanError, Unavailable

StageCallbacks = Mapping[str, Callable[[str], None]]  # by stage; each gets a container's id
_STATUS_TEXT_BY_STAGE = {
    "started": "Waiting",
    "waiting": "Waiting",
    "ready": "Ready",
    "switched": "Switched",
}


def make_stage_callbacks(
    api: EngineApi, project: Project, service: ComposeService
) -> StageCallbacks:
    """Return the work that the service needs from the client during a replacement.

    "created" copies secrets and configs, "started" runs `post_start` hooks, and "stopping" runs
    `pre_stop` hooks. Stages without work are omitted.
    """
    callbacks: dict[str, Callable[[str], None]] = {}
    if service.name in project.services and list_injected(project, service):
        callbacks["created"] = partial(inject_files, api, project, service)
    for stage, hooks in (("started", service.post_start), ("stopping", service.pre_stop)):
        if hooks:
            callbacks[stage] = partial(run_hooks, api, service.name, hooks=hooks)
    return callbacks


def replace_container(
    api: EngineApi, progress: Progress, name: str, request: Json, callbacks: StageCallbacks
) -> str:
    """Replace the container of this name, report progress, and return the new one's id.

    The engine pauses at each stage in `callbacks`. Raises EngineError, or Unavailable if the engine
    stops.
    """
    reporter = StepReporter(progress, format_container_subject(name))
    reporter.working("Replacing")
    try:
        new_id = _follow_stages(
            api, reporter, name, {**request, "Pauses": list(callbacks)}, callbacks
        )
    except SampanError:
        reporter.failed()  # the command prints the error, with its log lines, when it exits
        raise
    reporter.done("Replaced")
    return new_id


def _follow_stages(
    api: EngineApi, reporter: StepReporter, name: str, request: Json, callbacks: StageCallbacks
) -> str:
    """Request a replacement, run the stage callbacks, and return the new container's ID.

    Callback errors are passed to the engine. Raises EngineError if the replacement fails, and
    Unavailable if the stream ends early.
    """
    for event in api.replace_container(name, request):
        stage = event["Stage"]
        if "Error" in event:
            raise EngineError(event["Error"]["Status"], event["Error"]["Message"])
        if stage == "done":
            return str(event["Id"])
        if event["Detail"]:
            reporter.working(f"Stopping first: {event['Detail']}")
        elif stage in _STATUS_TEXT_BY_STAGE:
            line = event.get("Progress")
            reporter.working(
                f"{_STATUS_TEXT_BY_STAGE[stage]}: {line}" if line else _STATUS_TEXT_BY_STAGE[stage]
            )
        if stage in callbacks:
            try:
                callbacks[stage](event["Id"])
            except SampanError as error:
                reporter.warning("Warning", error.message)
                api.resume_replacement(event["Id"], error.message)
            else:
                api.resume_replacement(event["Id"])
    raise Unavailable(f"the engine stopped during the update of {name}")


def join_failures(errors: Sequence[SampanError]) -> SampanError:
    """Return a single error unchanged, or else a Conflict with one message per line."""
    if len(errors) == 1:
        return errors[0]
    return Conflict("\n".join(error.message for error in errors))


@contextmanager
def record_change(
    api: EngineApi,
    project: str,
    command: str,
    containers: Sequence[str],
    snapshot_ids: Sequence[str] = (),
    *,
    is_rolling: bool = True,
) -> Iterator[None]:
    """Record the containers that the block replaces, and its failure, in the project's history.

    The engine first snapshots the data of the containers in `snapshot_ids` and their dependencies.
    Nothing is recorded without a `command`, containers or engine support.
    """
    body = {
        "Command": command,
        "Containers": list(containers),
        "Snapshot": list(snapshot_ids),
        "IsRolling": is_rolling,
    }
    if not (command and containers and api.record_change(project, body)):
        yield
        return
    try:
        yield
    except SampanError as error:
        with suppress(SampanError):  # the engine also drops containers that weren't replaced
            api.record_change(project, {"Error": error.message.partition("\n")[0]})
        raise


def record_actions(
    api: EngineApi, project: Project, command: str, actions: Sequence[PlanAction]
) -> AbstractContextManager[None]:
    """Return `record_change` for the containers that the actions recreate or replace.

    Requests snapshots for the services whose snapshot setting is "true".
    """
    kinds = {ActionKind.RECREATE, ActionKind.REPLACE}
    service_by_id = {
        action.container.id: action.key
        for action in actions
        if action.container and action.kind in kinds
    }
    snapshot_ids = [
        container_id
        for container_id, key in service_by_id.items()
        if read_snapshot_setting(project, key) == "true"
    ]
    is_rolling = any(action.kind is ActionKind.REPLACE for action in actions)
    return record_change(
        api, project.name, command, [*service_by_id], snapshot_ids, is_rolling=is_rolling
    )
