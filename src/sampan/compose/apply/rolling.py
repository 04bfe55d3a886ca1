"""Have the engine replace a container, and note such changes in the project's history.

The engine does the replacement, and finishes or undoes it without us. It pauses where a service
needs the client: to copy secrets and configs, and to run hooks.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial

from sampan.client.errors import EngineError
from sampan.compose.api import EngineApi, Json
from sampan.compose.apply.hooks import run_hooks
from sampan.compose.apply.injection import inject, list_injected
from sampan.compose.apply.progress import Progress, StepReporter, name_container, report_step
from sampan.compose.model.model import ComposeService, Project
from sampan.errors import SampanError, Unavailable

Pauses = Mapping[str, Callable[[str], None]]  # by stage; each gets a container's id
_TEXTS = {"started": "Waiting", "switched": "Switched"}


def plan_pauses(api: EngineApi, project: Project, service: ComposeService) -> Pauses:
    """Return the work that the service needs from the client during a replacement."""
    found: dict[str, Callable[[str], None]] = {}
    if list_injected(project, service):
        found["created"] = partial(inject, api, project, service)
    for stage, hooks in (("started", service.post_start), ("stopping", service.pre_stop)):
        if hooks:
            found[stage] = partial(run_hooks, api, service.name, hooks=hooks)
    return found


def replace_container(
    api: EngineApi, progress: Progress, name: str, request: Json, pauses: Pauses
) -> str:
    """Replace the container of this name, and return the new one's id. Raises EngineError."""
    reporter = StepReporter(progress, name_container(name))
    with report_step(progress, name_container(name), "Replacing", "Replaced"):
        for news in api.replace_container(name, {**request, "Pauses": list(pauses)}):
            stage = news["Stage"]
            if "Error" in news:
                raise EngineError(news["Error"]["Status"], news["Error"]["Message"])
            if stage == "done":
                return str(news["Id"])
            if news["Detail"]:
                reporter.working(f"Stopping first: {news['Detail']}")
            elif stage in _TEXTS:
                reporter.working(_TEXTS[stage])
            if stage in pauses:
                try:
                    pauses[stage](news["Id"])
                except SampanError as error:
                    reporter.warning("Warning", error.message)
                    api.proceed(news["Id"], error.message)
                else:
                    api.proceed(news["Id"])
        raise Unavailable(f"the engine ended during the update of {name}")


@contextmanager
def record_change(
    api: EngineApi,
    project: str,
    command: str,
    containers: Sequence[str],
    saved: Sequence[str] = (),
    *,
    is_rolling: bool = True,
) -> Iterator[None]:
    """Put those of the containers that the block replaces into the project's history.

    The engine first takes snapshots of the data of those in `saved`, and of their dependencies.
    """
    body = {
        "Command": command,
        "Containers": list(containers),
        "Snapshot": list(saved),
        "IsRolling": is_rolling,
    }
    if not (command and containers and api.note_change(project, body)):
        yield
        return
    try:
        yield
    except SampanError as error:
        with suppress(SampanError):  # also drops those that are still there
            api.note_change(project, {"Error": error.message.partition("\n")[0]})
        raise
