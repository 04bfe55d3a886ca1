"""Choose the release and the snapshots to which a rollback returns. Pure.

A rollback undoes the last change that had an effect, and the failed attempts just before it. So it
returns to a release that worked. If that change is an unfinished rollback, it is finished instead.
A failure that was rolled back automatically counts as if it had never happened, except for data.
"""

from collections.abc import Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from sampan.engine.updates.history.changes import (
    drop_reverted,
    find_release_before,
    get_service,
    has_effect,
    is_release,
    list_touched,
)
from sampan.engine.updates.project import list_awaited
from sampan.errors import Conflict, NotFound
from sampan.wire.projects.deploys import RollbackRequest
from sampan.wire.projects.replacement import ROLLBACK, ChangeState, ProjectChange, RollbackRecord

History = Sequence[ProjectChange]


class RollbackChoice(Struct, frozen=True):
    """`restores_data` is false if the data is retained, or was restored by an earlier attempt."""

    record: RollbackRecord
    restores_data: bool = False
    skipped_services: tuple[str, ...] = ()  # not rolled back, although their migration is undone


class HistoryEmpty(NotFound):
    def __init__(self, reason: str = "the project's history is empty") -> None:
        super().__init__(f"nothing to roll back: {reason}")


def complete_history(entries: History) -> list[ProjectChange]:
    """Return the history with a `Rollback` record added to the rollbacks of older clients."""
    completed: list[ProjectChange] = []
    for entry in entries:
        if entry.Command == ROLLBACK and entry.Rollback is None:
            undone = {
                service: earlier
                for earlier in completed
                for service in list_touched(earlier) & list_touched(entry)
            }
            record = RollbackRecord(
                Releases={service: last.Number - 1 for service, last in undone.items()},
                DataChanges={
                    service: last.Number
                    for service, last in undone.items()
                    if not _is_deploy_rollback(last, service)
                },
                IsDelivered=True,
            )
            entry = replace(entry, Rollback=record)
        completed.append(entry)
    return completed


def _is_deploy_rollback(change: ProjectChange, service: str) -> bool:
    """Return whether a change is a rollback of a deploy, and not the reversal of a rollback."""
    return change.Rollback is not None and service in change.Rollback.DataChanges


def find_undelivered(entries: History, request: RollbackRequest) -> ProjectChange | None:
    """Return the last change if it has done this rollback, and no client has seen its result."""
    last = entries[-1] if entries else None
    if last is None or last.Rollback is None or request.To is not None or not is_release(last):
        return None
    record = last.Rollback
    is_same = set(request.Services) <= record.Releases.keys() | record.DataChanges.keys()
    is_same &= record.HasRestoredData or not request.WithData
    return last if is_same and not record.IsDelivered else None


def choose_rollback(
    entries: History, request: RollbackRequest, awaited: Mapping[str, set[str]]
) -> RollbackChoice:
    """Choose for each service its release, and the change that has the snapshots of its data.

    `awaited` has the migrations that each existing service waits for. Restoring the data of
    selected services also selects their migrations and those migrations' dependents. Raises
    NotFound if there is nothing to roll back, and Conflict if `To` is not a working release.
    """
    if not entries:
        raise HistoryEmpty
    if request.To is not None:
        return _choose_release(entries, request, request.To)
    releases: dict[str, int] = {}
    data_changes: dict[str, int] = {}
    restores_data = False
    selected: Sequence[str | None] = request.Services or [None]
    for service in selected:
        last = _get_last_undoable(entries, request, service)
        choice = _choose_undo(entries, last, with_data=request.WithData)
        releases |= _filter_by_service(choice.record.Releases, service)
        data_changes |= _filter_by_service(choice.record.DataChanges, service)
        restores_data |= choice.restores_data
    for release in releases.values():
        _check_release_existed(entries, release)
    choice = RollbackChoice(
        RollbackRecord(Releases=releases, DataChanges=data_changes), restores_data
    )
    return (
        _add_migration_dependents(entries, choice, awaited)
        if restores_data and request.Services
        else choice
    )


def _filter_by_service(numbers: Mapping[str, int], service: str | None) -> dict[str, int]:
    """Return only the entry of `service`, or all entries if it is None."""
    return {name: number for name, number in numbers.items() if service in {None, name}}


def _list_undoable(change: ProjectChange, *, with_data: bool) -> set[str]:
    """Return the services for which a rollback has something to undo in a change.

    With `with_data` or after a migration, failed updates that left traces count too.
    """
    services = list_touched(change)
    if with_data or change.HasMigrated:
        services |= {failure.Service for failure in change.Failed if failure.LeftTraces}
    return services


def _get_last_undoable(
    entries: History, request: RollbackRequest, service: str | None
) -> ProjectChange:
    """Return the last change with something to undo, in one service or (None) in any.

    Automatically reverted failures count only with `WithData`. For the change that the request has
    cancelled, the services that it planned to update count too. Raises NotFound if there is none.
    """
    for entry in reversed(entries if request.WithData else drop_reverted(entries)):
        services = _list_undoable(entry, with_data=request.WithData)
        if entry.Number == request.Cancelled:
            services |= {*entry.Versions, *(failure.Service for failure in entry.Failed)}
        is_match = bool(services) if service is None else service in services
        if is_match:
            return entry
    if service is None:
        raise HistoryEmpty("the history has no earlier release to return to")
    raise NotFound(f"nothing to roll back: no change of service {service} is in the history")


def _choose_undo(entries: History, last: ProjectChange, *, with_data: bool) -> RollbackChoice:
    """Choose how to undo the change `last`: return to the release before it.

    An unfinished rollback is finished instead. With `with_data` after the rollback of a deploy,
    only the data is restored.
    """
    record = last.Rollback
    if record and last.State in {ChangeState.FAILED, ChangeState.CANCELLED} and not last.IsSettled:
        return RollbackChoice(record, with_data and not record.HasRestoredData)
    if record and with_data and record.DataChanges:  # the code is rolled back already
        return RollbackChoice(RollbackRecord(Releases={}, DataChanges=record.DataChanges), True)
    release = find_release_before(entries, last.Number)
    undone = [entry for entry in entries if release < entry.Number <= last.Number]
    services = set(last.Versions).union(*map(list_touched, undone))
    # After the reversal of a rollback, no earlier snapshot fits the code.
    is_reversal = record is not None and bool(record.DataChanges)
    data_changes = {} if is_reversal else _map_data_changes(undone)
    record = RollbackRecord(Releases=dict.fromkeys(services, release), DataChanges=data_changes)
    return RollbackChoice(record, with_data)


def _map_data_changes(undone: History) -> dict[str, int]:
    """Map each service to the last of these changes that could have modified its data."""
    return {
        service: entry.Number
        for entry in undone
        for service in _list_undoable(entry, with_data=True)
    }


def _choose_release(entries: History, request: RollbackRequest, number: int) -> RollbackChoice:
    """Choose the rollback to release `number` (`--to`).

    Raises NotFound if the release is unknown or a requested service has not changed since, and
    Conflict if the change did not produce a working release.
    """
    entry = next((entry for entry in entries if entry.Number == number), None)
    hint = "`sampan compose history` lists the releases"
    is_unlisted_release = 0 <= number == entries[0].Number - 1 and not entries[0].IsFirst
    if entry is None and not is_unlisted_release:
        raise NotFound(f"release {number} is not in the history", hint=hint)
    if entry and entry.Rollback and entry.Rollback.IsAutomatic:
        release = find_release_before(entries, number)
        raise Conflict(
            f"change {number} is not a release: it was an automatic rollback to release {release}",
            hint=f"use --to {release}",
        )
    if entry and not is_release(entry):
        raise Conflict(f"change {number} did not make a working release", hint=hint)
    _check_release_existed(entries, number)
    later = [entry for entry in entries if entry.Number > number]
    services = _map_data_changes(later).keys() | set()
    if unknown := sorted(set(request.Services) - services):
        raise NotFound(
            f"nothing to roll back: service {unknown[0]} has not changed since release {number}"
        )
    services = set(request.Services) or services
    first = min((entry.Number for entry in later if entry.Replaced or entry.Failed), default=0)
    record = RollbackRecord(
        Releases=dict.fromkeys(services, number),
        DataChanges=dict.fromkeys(services if first else (), first),
    )
    return RollbackChoice(record, request.WithData)


def _check_release_existed(entries: History, release: int) -> None:
    """Raise NotFound if `release` predates the project's first deploy."""
    if any(entry.IsFirst and entry.Number > release for entry in entries):
        raise NotFound("nothing to roll back: the project has no earlier release that worked")


def _add_migration_dependents(
    entries: History, choice: RollbackChoice, awaited: Mapping[str, set[str]]
) -> RollbackChoice:
    """Add the replaced migrations and their dependents to a rollback that reverts their data.

    A service that a later change touched is not added, but listed in `skipped_services`.
    """
    releases = dict(choice.record.Releases)
    data_changes = dict(choice.record.DataChanges)
    skipped = set()
    for selected, number in choice.record.DataChanges.items():
        release = find_release_before(entries, number)
        if any(
            entry.Number > number
            and _is_deploy_rollback(entry, selected)
            and selected in list_touched(entry)
            for entry in entries
        ):
            continue  # only the data is left to restore
        undone = [entry for entry in entries if release < entry.Number <= number]
        replaced = {get_service(old): old for entry in undone for old in entry.Replaced}
        later = [entry for entry in entries if entry.Number > number and has_effect(entry)]
        for service, old in replaced.items():
            # `up --no-deps` drops the label from the current container.
            migrations = awaited.get(service, set()) | list_awaited(old.Config.Labels or {})
            is_migration = service in awaited.get(selected, set())
            if service in releases or not (is_migration or migrations & replaced.keys()):
                continue
            if any(service in list_touched(entry) for entry in later):
                skipped.add(service)
            else:
                releases[service] = release
                data_changes[service] = number
    record = RollbackRecord(Releases=releases, DataChanges=data_changes)
    return RollbackChoice(record, restores_data=True, skipped_services=tuple(sorted(skipped)))
