"""Begin, find and compare the changes of a history (history.py)."""

from collections.abc import Sequence
from operator import attrgetter

from msgspec.structs import replace

from sampan.engine.auto_updates.project import list_awaited
from sampan.engine.containers.kinds import SERVICE_LABEL
from sampan.engine.containers.record import Container
from sampan.engine.updates.outcomes import is_failure_of
from sampan.lib.go import gotime
from sampan.lib.units import NANOS
from sampan.volumes.snapshots import BEFORE_UPDATE, RESUMED, format_time
from sampan.wire.replacement import AUTO_UPDATE, FailedUpdate, ProjectChange, ReplacedContainer

KEPT = 10
RETRY_S = 3600


def begin_change(earlier: Sequence[ProjectChange], command: str) -> ProjectChange:
    number = earlier[-1].Number + 1 if earlier else 1
    now_ns = gotime.now_ns()
    return ProjectChange(
        Number=number,
        Time=now_ns // NANOS,
        Command=command,
        Replaced=[],
        Snapshot=f"{BEFORE_UPDATE}{format_time(now_ns)}.{number}",
    )


def name_resumed() -> str:
    """Return a new name for the snapshot of a deploy that goes on; no rollback chooses it."""
    return f"{BEFORE_UPDATE}{format_time(gotime.now_ns())}{RESUMED}"


def find_noted(changes: Sequence[ProjectChange], identifier: str) -> ProjectChange | None:
    for change in reversed(changes):
        if any(former.Id == identifier for former in change.Replaced):
            return change
    return None


def is_deploy(command: str) -> bool:
    return command not in {"", "rollback", AUTO_UPDATE}


def get_service(former: ReplacedContainer) -> str:
    return (former.Config.Labels or {}).get(SERVICE_LABEL, "")


def list_problems(changes: Sequence[ProjectChange]) -> list[FailedUpdate]:
    return [failure for change in changes for failure in change.Failed if failure.IsProblem]


def close_problems(change: ProjectChange, containers: Sequence[Container]) -> ProjectChange:
    """Return a change in which the failures of these containers' services wait for nobody."""
    failed = []
    for failure in change.Failed:
        is_ended = any(is_failure_of(failure, container) for container in containers)
        failed.append(replace(failure, IsProblem=False) if is_ended else failure)
    return replace(change, Failed=failed)


def list_images(change: ProjectChange) -> list[str]:
    return [image for former in change.Replaced for image in former.Images]


def keep_last(changes: list[ProjectChange]) -> list[ProjectChange]:
    """Return the last changes; failed ones displace none that a rollback can undo."""
    done = [change for change in changes if change.Replaced]
    failed = [change for change in changes if not change.Replaced]
    return sorted(done[-KEPT:] + failed[-KEPT:], key=attrgetter("Number"))


def is_retried(failed: ProjectChange, later: ProjectChange) -> bool:
    """Return whether a change repeated a failed one at once, on the data which that one left.

    After a change that ran a migration and failed, the next release is such a retry.
    """
    tried = [former.Differences for former in later.Replaced]
    tried += [failure.Differences for failure in later.Failed]
    is_same = any(failure.LeftTraces and failure.Differences in tried for failure in failed.Failed)
    awaited = set()
    for former in later.Replaced:
        awaited |= list_awaited(former.Config.Labels or {})
    has_migrated = bool(failed.Failed) and not awaited.isdisjoint(map(get_service, failed.Replaced))
    is_soon = later.Time - failed.Time < RETRY_S
    return (is_same or has_migrated) and is_soon and not failed.DataReturned
