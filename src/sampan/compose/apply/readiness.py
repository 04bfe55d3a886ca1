"""Wait until the engine finds a container that the client has started ready."""

from sampan.compose.api import EngineApi
from sampan.compose.apply.progress import Progress, StepReporter, format_container_subject
from sampan.errors import SampanError


def await_ready(api: EngineApi, progress: Progress, name: str) -> None:
    """Wait until a started container is ready, and report on a long wait. Raises EngineError."""
    reporter = StepReporter(progress, format_container_subject(name))
    has_waited = False

    def report(line: str) -> None:
        nonlocal has_waited
        has_waited = True
        reporter.working(f"Waiting: {line}")

    try:
        api.await_ready(name, report)
    except SampanError:
        reporter.failed()
        raise
    if has_waited:
        reporter.done("Ready")
