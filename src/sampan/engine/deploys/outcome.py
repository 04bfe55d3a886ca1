"""Derive a change's final history entry from its progress and the containers. Pure."""

from collections.abc import Mapping, Sequence
from itertools import takewhile

from msgspec import Struct
from msgspec.structs import replace

from sampan.deploys.model import CancelMode
from sampan.deploys.references import map_units
from sampan.deploys.steps import StepKind
from sampan.engine.deploys.change_run import ChangeRun
from sampan.engine.updates.history.changes import (
    format_job_name,
    get_service,
    has_effect,
    is_release,
    is_unsettled,
    list_touched,
)
from sampan.wire.projects.deploys import ChangeDriver, TargetAction, TargetContainer, TargetService
from sampan.wire.projects.replacement import ChangeState, FailedUpdate, ProjectChange

DATA_OVERWRITTEN = "data overwritten"  # a key of `ChangeProgress.failures`


class ReplicaStatus(Struct, frozen=True):
    """A replica's state. `has_started` is true if the container has ever started."""

    id: str
    is_running: bool
    has_started: bool


Replicas = Mapping[str, ReplicaStatus]  # the project's visible containers, by name


def finalize_entry(run: ChangeRun, entry: ProjectChange, replicas: Replicas) -> ProjectChange:
    """Return the entry with its result, and with only those effects that have happened.

    An incomplete run is FAILED or CANCELLED. Its entry also gets the first line of the reason, what
    remains outdated, suspended or unstarted, and why a rollback may be unsafe.
    """
    progress = run.progress
    ids = {replica.id for replica in replicas.values()}
    outdated_ids = [
        member.Id for member in run.target.containers if member.is_new and member.Id in ids
    ]
    has_restored_data = StepKind.RESTORE_DATA in progress.done and not outdated_ids
    has_restored_data &= DATA_OVERWRITTEN not in progress.failures
    existing = {
        service.Name
        for service in run.target.Services
        if any(member.Name in replicas for member in service.Containers)
    }
    entry = replace(
        entry,
        State=ChangeState.DONE,
        Replaced=[old for old in entry.Replaced if old.Id not in ids],
        Removed=[old for old in entry.Removed if old.Id not in ids],
        Added=[service for service in entry.Added if service in existing],
        NewContainers={
            name: service for name, service in entry.NewContainers.items() if name in replicas
        },
        MigratedNs=progress.migrated_ns,
        HasMigrated=any(_has_migrated(run, service, replicas) for service in run.target.Services),
        Rollback=entry.Rollback and replace(entry.Rollback, HasRestoredData=has_restored_data),
    )
    desired = {service.Name for service in run.target.Services}
    orphans = [old for old in entry.Removed if get_service(old) not in desired]
    if run.is_complete:
        # A rollback of a release keeps the scale. Any failure was an interruption, and was retried.
        failures = [replace(failure, IsProblem=False) for failure in entry.Failed]
        return replace(entry, Removed=orphans, NewContainers={}, Failed=failures)
    reason = progress.cancel_reason or next(iter(progress.failures.values()), "")
    reason = reason.partition("\n")[0].removesuffix("; its last log lines:")
    planned = run.intent.entry
    members = {*(entry.Members or ()), *map(get_service, planned.Removed)}
    members -= {*planned.Added} - {*entry.Added} | set(map(get_service, orphans))
    return replace(
        entry,
        State=ChangeState.CANCELLED if progress.cancel else ChangeState.FAILED,
        Error=reason,
        Members=sorted(members),
        Failed=_list_failures(run, entry, outdated_ids, reason),
        Behind=outdated_ids + [old.Id for old in planned.Removed if old.Id in ids],
        Suspended=_list_suspended(run, replicas),
        Unstarted=_list_unstarted(run, replicas),
        OneWay=_explain_irreversibility(run, entry, replicas),
    )


def _has_new_started(member: TargetContainer, replicas: Replicas) -> bool:
    """Return whether a new container has the member's name, and has ever started."""
    replica = replicas.get(member.Name)
    return replica is not None and replica.id != member.Id and replica.has_started


def _has_migrated(run: ChangeRun, service: TargetService, replicas: Replicas) -> bool:
    """Return whether a hook or a new version of a migration service may have changed data."""
    attempts = run.progress.attempts
    if StepKind.PRE_START.make_id(service.Name) in attempts:
        return True
    if not run.intent.is_new_migration(service):
        return False
    has_started = any(_has_new_started(member, replicas) for member in service.Containers)
    return has_started or StepKind.START.make_id(service.Name) in attempts


def _list_failures(
    run: ChangeRun, entry: ProjectChange, outdated_ids: Sequence[str], reason: str
) -> list[FailedUpdate]:
    """Return the entry's failed updates, and a failure with `reason` for each outdated service.

    Nothing is added for a rollback, or if failures are recorded and no migration has run. Otherwise
    the recorded failures are marked `LeftTraces`.
    """
    if entry.Rollback or (entry.Failed and not entry.HasMigrated):
        return entry.Failed
    failures = [replace(failure, LeftTraces=True) for failure in entry.Failed]
    failed_services = {failure.Service for failure in failures}
    return failures + [
        FailedUpdate(Service=service.Name, Reason=reason, LeftTraces=has_effect(entry))
        for service in run.target.Services
        if service.Name not in failed_services
        and any(member.Id in outdated_ids for member in service.Containers)
    ]


def _list_suspended(run: ChangeRun, replicas: Replicas) -> list[str]:
    """Return the services that the change stopped temporarily and did not start again.

    An aborted change has none.
    """
    if run.progress.cancel is CancelMode.ABORT:  # the user wants them stopped
        return []
    stopped = {name for name, replica in replicas.items() if not replica.is_running}
    return [
        service.Name
        for service in run.target.Services
        if any(
            member.Name in stopped
            for member in service.list_containers_with(TargetAction.SUSPEND, TargetAction.RESTART)
        )
    ]


def _list_unstarted(run: ChangeRun, replicas: Replicas) -> list[str]:
    """Return the containers and jobs that an incomplete change failed to start or schedule.

    A failed readiness check counts; migrations and kept containers don't. A change that a client
    drives has none, unless it was cancelled.
    """
    if run.intent.driver is not ChangeDriver.ENGINE and not run.progress.cancel:
        return []  # the recorder reports a failed start
    names = []
    for service in run.target.Services:
        for member in () if service.IsMigration else service.Containers:
            replica = replicas.get(member.Name)
            has_failed = StepKind.CHECK.make_id(service.Name) in run.progress.failures
            is_running = replica and replica.is_running and not has_failed
            if member.Action is not TargetAction.KEEP and not is_running:
                names.append(member.Name)
    if StepKind.SWITCH_JOBS not in run.progress.done:
        names += [format_job_name(job.Name) for job in run.intent.entry.Jobs]
    return names


def _explain_irreversibility(run: ChangeRun, entry: ProjectChange, replicas: Replicas) -> str:
    """Return why the old version may not work on the data any more, or "".

    The reasons are a migration or hook that has run, a replaced network or volume, a new version
    that started without overlapping the old one, and an added service that started while another
    was removed.
    """
    if entry.HasMigrated:
        return "a migration or a pre_start hook has run"
    if StepKind.REPLACE_RESOURCES in run.progress.done:
        return "a network or a volume was replaced"
    units = map_units(run.target)
    has_added = False
    for service in run.target.Services:
        for member in service.Containers:
            if not _has_new_started(member, replicas):
                continue
            has_added |= service.Name in entry.Added
            is_rolled = member.Action is TargetAction.REPLACE and service.Name not in units
            if member.Id and (not is_rolled or member.Id in run.progress.stopped_first):
                return (
                    f"the new version of {service.Name} has not run side by side with the old one"
                )
    orphans = set(map(get_service, entry.Removed)) - {
        service.Name for service in run.target.Services if service.Containers
    }
    if has_added and orphans:
        return f"a new service may have taken over the data of {min(orphans)}"
    return ""


def settle_earlier(run: ChangeRun, change: ProjectChange, services: set[str]) -> ProjectChange:
    """Return a failed `change` as settled, if `run` covers the existing services it touched.

    Otherwise returns `change` itself. "Settled" means that the failure no longer needs a repair or
    a rollback.
    """
    covered = {service.Name for service in run.target.Services} | list_touched(run.intent.entry)
    covered |= {format_job_name(job.Name) for job in run.target.Jobs}
    if rollback := run.intent.entry.Rollback:
        covered |= rollback.Releases.keys()
    affected = services & (list_touched(change) or set(change.Versions))
    return (
        replace(change, IsSettled=True) if is_unsettled(change) and affected <= covered else change
    )


def list_partially_applied(changes: Sequence[ProjectChange]) -> list[ProjectChange]:
    """Return the failed and cancelled changes whose effects remain."""
    return [change for change in changes if is_unsettled(change) and has_effect(change)]


def _list_since_release(changes: Sequence[ProjectChange]) -> list[ProjectChange]:
    """Return the changes after the last release, newest first."""
    return list(takewhile(lambda change: not is_release(change), reversed(changes)))


def needs_rollback(run: ChangeRun, changes: Sequence[ProjectChange]) -> bool:
    """Return whether an atomic change left the project partially changed since its last release.

    Returns False if the change was cancelled in a mode that declines a rollback.
    """
    is_declined = run.progress.cancel in {CancelMode.YIELD, CancelMode.DISCARD, CancelMode.ABORT}
    is_partial = bool(list_partially_applied(_list_since_release(changes)))
    return run.target.IsAtomic and is_partial and not is_declined


def explain_rollback_risk(changes: Sequence[ProjectChange]) -> str:
    """Return why it may be unsafe to return to the last release, or "".

    It is unsafe after an irreversible change, or an unfinished manual rollback or deploy by another
    client.
    """
    for change in _list_since_release(changes):
        if change.OneWay:
            return change.OneWay
        if change.Rollback and not change.Rollback.IsAutomatic:
            return "an earlier rollback is unfinished"
        if has_effect(change) and not change.Id:
            return "an earlier deploy by another client is unfinished"
    return ""
