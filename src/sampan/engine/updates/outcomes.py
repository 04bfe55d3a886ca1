"""Classify and describe the state in which a failed update has left the data. Pure."""

from collections.abc import Sequence

from msgspec.structs import replace

from sampan.engine.containers.kinds import SERVICE_LABEL
from sampan.engine.containers.record import Container
from sampan.lib.ids import describe_volume
from sampan.lib.labels import COMPOSE
from sampan.wire.projects.replacement import DataOutcome, DataResult, FailedUpdate
from sampan.wire.recorder.commands import join_command


def describe_outcomes(outcomes: Sequence[DataOutcome]) -> str:
    """Describe the data of a container whose update has failed; "" if there are no outcomes."""
    clauses = [
        describe_outcome(outcome)
        for outcome in outcomes
        if outcome.Result is not DataResult.OF_DEPENDENCY
    ]
    needed = [
        describe_volume(outcome.Place)
        for outcome in outcomes
        if outcome.Result is DataResult.OF_DEPENDENCY
    ]
    if needed:
        clauses.append(f"{', '.join(needed)} of its dependencies may have been changed")
    return "; ".join(clauses)


def describe_outcome(outcome: DataOutcome) -> str:
    place = describe_volume(outcome.Place)
    match outcome.Result:
        case DataResult.SET_BACK:
            why = f" ({outcome.Why})" if outcome.Why else ""
            return (
                f"{place} was reverted, and the replaced content is kept as {outcome.Snapshot}{why}"
            )
        case DataResult.CHANGED:
            return f"{place} has changed, and wasn't reverted to {outcome.Snapshot} ({outcome.Why})"
        case _:
            return f"{place} may have been changed ({outcome.Why})"


def note_served_clients(outcomes: Sequence[DataOutcome]) -> list[DataOutcome]:
    """Return the outcomes, with a warning in each one that has reverted clients' writes."""
    why = "the new container may have served clients, and only that snapshot has their writes"
    return [
        replace(outcome, Why=why) if outcome.Result is DataResult.SET_BACK else outcome
        for outcome in outcomes
    ]


def list_unsettled(outcomes: Sequence[DataOutcome]) -> list[DataOutcome]:
    """Return the outcomes for the service's own data that wasn't reverted."""
    unsettled = {DataResult.CHANGED, DataResult.UNKNOWN}
    return [outcome for outcome in outcomes if outcome.Result in unsettled]


def has_way_back(outcomes: Sequence[DataOutcome]) -> bool:
    """Return whether any changed data has a snapshot to revert to."""
    return any(outcome.Result is DataResult.CHANGED for outcome in outcomes)


def has_dependency_snapshot(outcomes: Sequence[DataOutcome]) -> bool:
    return any(
        outcome.Result is DataResult.OF_DEPENDENCY and outcome.Snapshot for outcome in outcomes
    )


def carry_over(earlier: Sequence[DataOutcome], now: Sequence[DataOutcome]) -> list[DataOutcome]:
    """Merge a failure's outcomes with the unresolved outcomes of earlier failures.

    The earlier outcomes take precedence, because later snapshots already contain their damage.
    """
    unsettled = {outcome.Place: outcome for outcome in list_unsettled(earlier)}
    for outcome in now:
        before = unsettled.get(outcome.Place)
        if before and before.Result is DataResult.UNKNOWN and outcome.Result is DataResult.CHANGED:
            del unsettled[outcome.Place]  # at least the new damage can be reverted
    return [*unsettled.values(), *(outcome for outcome in now if outcome.Place not in unsettled)]


def name_in_history(container: Container) -> str:
    """Return the container's name in a history: its service, or else its (renamable) name."""
    return container.given_labels.get(SERVICE_LABEL, container.name)


def name_version(container: Container) -> str:
    """Return a version key that is unchanged when Compose recreates the same container."""
    return f"{container.image_id} {container.given_labels.get(f'{COMPOSE}config-hash', '')}"


def is_failure_of(failure: FailedUpdate, container: Container) -> bool:
    """Return whether a failure in the container's history concerns its current version."""
    is_same_service = not container.project or failure.Service == name_in_history(container)
    return is_same_service and failure.Version == name_version(container)


def make_set_back_command(container: Container, fellows: Sequence[str] = ()) -> str:
    """Return the command that restores a container's data from before its failed update.

    `other_services` are rolled back together with the data.
    """
    if container.project:
        services = dict.fromkeys([name_in_history(container), *fellows])
        words = ["compose", "-p", container.project, "rollback", "--with-data", *services]
    else:
        words = ["updates", "rollback", "--with-data", container.name]
    return join_command(["sampan", *words])
