"""Begin, find and compare the changes of a history (histories.py).

A change records only what it replaced, added and removed. Release N is the state of the project
after change N, if that change succeeded. Undoing all later changes restores that release.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from sampan.engine.containers.kinds import SERVICE_LABEL
from sampan.engine.containers.record import Container
from sampan.engine.updates.outcomes import is_failure_of
from sampan.engine.updates.project import list_awaited
from sampan.lib.go import gotime
from sampan.lib.units import NANOS
from sampan.volumes.snapshots import BEFORE_UPDATE_PREFIX, format_time
from sampan.wire.projects.replacement import (
    AUTO_UPDATE,
    ROLLBACK,
    ChangeState,
    FailedUpdate,
    ProjectChange,
    ReplacedContainer,
)

HISTORY_LIMIT = 10
RETRY_WINDOW_S = 3600
COMPOSE_COMMAND = "docker compose up"  # the command that the history shows


def begin_change(earlier: Sequence[ProjectChange], command: str) -> ProjectChange:
    """Return an empty change with the next number and a snapshot name; nothing is stored."""
    number = earlier[-1].Number + 1 if earlier else 1
    now_ns = gotime.now_ns()
    return ProjectChange(
        Number=number,
        Time=now_ns // NANOS,
        Command=command,
        Replaced=[],
        Snapshot=f"{BEFORE_UPDATE_PREFIX}{format_time(now_ns)}.{number}",
    )


def find_replacing_change(
    changes: Sequence[ProjectChange], identifier: str
) -> ProjectChange | None:
    """Return the newest change that lists the container ID as replaced."""
    for change in reversed(changes):
        if any(replaced.Id == identifier for replaced in change.Replaced):
            return change
    return None


def is_deploy(command: str) -> bool:
    """Return whether a history command is set and is no rollback or automatic update."""
    return command not in {"", ROLLBACK, AUTO_UPDATE}


def get_service(replaced: ReplacedContainer) -> str:
    """Return the service label of a replaced container, or ""."""
    return (replaced.Config.Labels or {}).get(SERVICE_LABEL, "")


def format_job_name(name: str) -> str:
    """Return the name under which a job appears among the services of a change."""
    return f"job {name}"


def list_touched(change: ProjectChange) -> set[str]:
    """Return the services and jobs that a change has replaced, added, removed or left stopped."""
    services = set(map(get_service, [*change.Replaced, *change.Removed]))
    return (
        services
        | {*change.Added, *change.Suspended, *change.NewContainers.values()}
        | {format_job_name(job.Name) for job in change.Jobs}
    )


def has_effect(change: ProjectChange) -> bool:
    """Return whether a rollback has anything to undo in a change."""
    return bool(list_touched(change)) or change.HasMigrated


def is_release(change: ProjectChange) -> bool:
    """Return whether a change made a release. An automatic rollback only returns to one.

    A change without a state, from an older version, counts unless it has failures.
    """
    if change.State is ChangeState.UNKNOWN:
        return not change.Failed
    is_automatic_rollback = change.Rollback is not None and change.Rollback.IsAutomatic
    return change.State is ChangeState.DONE and not is_automatic_rollback


def is_unsettled(change: ProjectChange) -> bool:
    """Return whether a change has failed or was cancelled, and no later change has replaced it."""
    return change.State in {ChangeState.FAILED, ChangeState.CANCELLED} and not change.IsSettled


def find_release_before(changes: Sequence[ProjectChange], number: int) -> int:
    """Return the number of the last release before a change.

    Without one, returns the first change's number minus 1: the history starts with an unlisted
    release.
    """
    earlier = [change.Number for change in changes if change.Number < number and is_release(change)]
    return max(earlier, default=changes[0].Number - 1)


def drop_reverted(entries: Sequence[ProjectChange]) -> list[ProjectChange]:
    """Return the history without automatic rollbacks and the failures that they reverted."""
    remaining: list[ProjectChange] = []
    for entry in entries:
        if entry.Rollback and entry.Rollback.IsAutomatic and entry.State is ChangeState.DONE:
            release = find_release_before(entries, entry.Number)
            remaining = [earlier for earlier in remaining if earlier.Number <= release]
        else:
            remaining.append(entry)
    return remaining


def list_problems(changes: Sequence[ProjectChange]) -> list[FailedUpdate]:
    """Return the failed updates that are still unresolved."""
    return [failure for change in changes for failure in change.Failed if failure.IsProblem]


def close_problems(change: ProjectChange, containers: Sequence[Container]) -> ProjectChange:
    """Return a change in which the failures of these containers' services are resolved."""
    failed = []
    for failure in change.Failed:
        is_resolved = any(is_failure_of(failure, container) for container in containers)
        failed.append(replace(failure, IsProblem=False) if is_resolved else failure)
    return replace(change, Failed=failed)


def find_job_images(changes: Sequence[ProjectChange]) -> dict[str, str]:
    """Return the last recorded image ID of each job."""
    recorded = [change for change in changes if change.Id or change.JobImages]
    return recorded[-1].JobImages if recorded else {}


def list_images(change: ProjectChange) -> list[str]:
    """Return the IDs of the images that a rollback of the change needs."""
    images = [
        image for replaced in [*change.Replaced, *change.Removed] for image in replaced.Images
    ]
    return images + [job.ImageId for job in change.Jobs if job.ImageId]


def trim_history(changes: Sequence[ProjectChange]) -> list[ProjectChange]:
    """Return the last ten releases that a rollback can undo, and the last ten other changes.

    An older failure remains if it has the only record of a service as it was in the last release.
    """
    releases = [change.Number for change in changes if is_release(change) and has_effect(change)]
    if len(releases) > HISTORY_LIMIT:
        changes = [change for change in changes if change.Number > releases[-HISTORY_LIMIT - 1]]
    recent = [change.Number for change in changes if change.Number not in releases][-HISTORY_LIMIT:]
    retained: list[ProjectChange] = []
    recorded: set[str] = set()  # the services that failures have touched since the last release
    for change in changes:
        touched = list_touched(change)
        is_needed = bool(recorded or touched) if is_release(change) else bool(touched - recorded)
        if is_needed or not retained or change.Number in [*releases, *recent]:
            retained.append(change)
            recorded = set() if is_release(change) else recorded | touched
    return retained


def is_retried(failed: ProjectChange, later: ProjectChange) -> bool:
    """Return whether a change continues on the data that a failed change left.

    That is a prompt attempt at the same version, or any version after a migration. A rollback of
    the later change's data then reverts to the snapshots of the failed change. Never true if the
    failed change's data was reverted, or if `later` is a rollback. A later change counts only
    within `RETRY_WINDOW_S`, unless the failed change was cancelled after a migration.
    """
    if failed.DataReturned or later.Command == ROLLBACK:
        return False
    if failed.HasMigrated and failed.State is ChangeState.CANCELLED:
        return True
    if later.Time - failed.Time >= RETRY_WINDOW_S:
        return False
    if not (failed.Id and later.Id):
        return _is_likely_retry(failed, later)
    services = {failure.Service for failure in failed.Failed if failure.LeftTraces}
    repeated = {service for service, _ in failed.Versions.items() & later.Versions.items()}
    has_failed_after_migration = failed.HasMigrated and failed.State is ChangeState.FAILED
    return has_failed_after_migration or bool(services & repeated)


def _is_likely_retry(failed: ProjectChange, later: ProjectChange) -> bool:
    """Infer a retry for Docker Compose and older clients, which never send a target.

    Either `later` repeats the differences of a failure that left traces, or it replaces a container
    that awaits a service which the failed change replaced.
    """
    attempted = [replaced.Differences for replaced in later.Replaced]
    attempted += [failure.Differences for failure in later.Failed]
    is_same = any(
        failure.LeftTraces and failure.Differences in attempted for failure in failed.Failed
    )
    awaited = set()
    for replaced in later.Replaced:
        awaited |= list_awaited(replaced.Config.Labels or {})
    has_migrated = bool(failed.Failed) and not awaited.isdisjoint(map(get_service, failed.Replaced))
    return is_same or has_migrated
