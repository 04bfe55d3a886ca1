"""Describe a container's unrequested exit. Pure."""

import signal
from contextlib import suppress

from sampan.engine.containers.record import Container
from sampan.engine.events import ContainerRunExit
from sampan.lib.units import NANOS
from sampan.recorder import facts
from sampan.wire.recorder.formatting import format_bytes, format_rough_duration

# An exit this soon after a signal or OOM event is attributed to it.
ATTRIBUTION_WINDOW_NS = 30 * NANOS
SIGKILL_EXIT_CODE = 128 + signal.SIGKILL
_SHORT_RUN_S = 10  # repeated shorter runs are a crash loop with any status


def describe_unrequested_exit(container: Container, end: ContainerRunExit) -> tuple[str, str, str]:
    """Return kind, summary and detail of an exit that was not requested.

    Status 0 is FINISHED, unless the container keeps restarting after runs under 10 s. An exit
    within 30 s of an OOM kill is OOM; any other is EXITED.
    """
    status = end.status
    code = end.status.code
    run_s = (status.exited_ns - container.state.started_ns) / NANOS
    is_restarted = container.host.RestartPolicy.Name in {"always", "unless-stopped"}
    is_looping = is_restarted and run_s < _SHORT_RUN_S and container.restart_count > 1
    if not (code or is_looping):
        return facts.FINISHED, "finished", " with status 0"
    detail = f" with status {code}"
    with suppress(ValueError):
        detail += f" ({signal.Signals(code - 128).name})"
    if (
        status.oom_killed
        and status.exited_ns - (status.oom_ns or status.exited_ns) < ATTRIBUTION_WINDOW_NS
    ):
        limit = container.host.Memory
        if code != SIGKILL_EXIT_CODE:
            return (
                facts.OOM,
                "exited",
                f"{detail} after running out of memory{format_memory_limit(container)}",
            )
        if limit and status.oom_at_limit:
            detail = f" for exceeding its memory limit of {format_bytes(limit)}"
            return facts.OOM, "was killed", detail
        return (
            facts.OOM,
            "was killed",
            f" because memory ran out{format_memory_limit(container)}",
        )
    age = (
        f"{format_rough_duration(run_s)} after its start" if run_s >= 1 else "right after its start"
    )
    return facts.EXITED, "exited", f"{detail}, {age}"


def format_memory_limit(container: Container) -> str:
    """Return " (its limit is SIZE)" or " (it has no limit of its own)"."""
    limit = container.host.Memory
    return f" (its limit is {format_bytes(limit)})" if limit else " (it has no limit of its own)"
