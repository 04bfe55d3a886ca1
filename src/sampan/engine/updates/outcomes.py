"""Classify and describe the state in which a failed update has left the data. Pure."""

from collections.abc import Iterable, Mapping, Sequence

from msgspec.structs import replace

from sampan.engine.containers.kinds import SERVICE_LABEL
from sampan.engine.containers.record import Container
from sampan.lib.ids import describe_volume
from sampan.wire.extensions.labels import COMPOSE_PREFIX
from sampan.wire.projects.replacement import DataOutcome, DataResult, FailedUpdate, ProjectChange
from sampan.wire.recorder.commands import join_command


def describe_outcomes(outcomes: Sequence[DataOutcome]) -> str:
    """Describe the data after a failed update; return "" if there are no outcomes.

    Each of the service's locations gets a clause, and all dependencies share a last one.
    """
    clauses = [
        describe_outcome(outcome)
        for outcome in outcomes
        if outcome.Result is not DataResult.DEPENDENCY
    ]
    dependency_names = [
        outcome.Title or describe_volume(outcome.Place)
        for outcome in list_written_dependencies(outcomes)
    ]
    if dependency_names:
        clauses.append(f"{', '.join(dependency_names)} (a dependency's data) may have been changed")
    return "; ".join(clauses)


def describe_outcome(outcome: DataOutcome) -> str:
    """Return a clause saying that the location was reverted, has changed or may have changed."""
    location = outcome.Title or describe_volume(outcome.Place)
    match outcome.Result:
        case DataResult.REVERTED:
            detail = f" ({outcome.Why})" if outcome.Why else ""
            return (
                f"{location} was reverted, "
                f"and the replaced content is kept as {outcome.Snapshot}{detail}"
            )
        case DataResult.CHANGED:
            return (
                f"{location} has changed, and wasn't reverted to {outcome.Snapshot} ({outcome.Why})"
            )
        case _:
            return f"{location} may have been changed ({outcome.Why})"


def map_volume_titles(containers: Iterable[Container]) -> dict[str, str]:
    """Map the containers' anonymous volumes to titles such as "the volume /data of db"."""
    titles: dict[str, str] = {}
    for container in containers:
        owner = container.explicit_labels.get(SERVICE_LABEL, container.display_name)
        for mount in container.mounts:
            if describe_volume(mount.name) != mount.name:
                titles.setdefault(mount.name, f"the volume {mount.destination} of {owner}")
    return titles


def add_served_clients_warning(outcomes: Sequence[DataOutcome]) -> list[DataOutcome]:
    """Return the outcomes, with a warning in each one that has reverted clients' writes."""
    warning = "the new container may have served clients, and only that snapshot has their writes"
    return [
        replace(outcome, Why=warning) if outcome.Result is DataResult.REVERTED else outcome
        for outcome in outcomes
    ]


def list_unresolved(outcomes: Sequence[DataOutcome]) -> list[DataOutcome]:
    """Return the outcomes for the service's own data that wasn't reverted."""
    unresolved = {DataResult.CHANGED, DataResult.UNKNOWN}
    return [outcome for outcome in outcomes if outcome.Result in unresolved]


def can_revert(outcomes: Sequence[DataOutcome]) -> bool:
    """Return whether any changed data has a snapshot to revert to."""
    return any(outcome.Result is DataResult.CHANGED for outcome in outcomes)


def list_written_dependencies(outcomes: Sequence[DataOutcome]) -> list[DataOutcome]:
    return [
        outcome
        for outcome in outcomes
        if outcome.Result is DataResult.DEPENDENCY and not outcome.IsUnwritten
    ]


def carry_dependency_writes(
    changes: Sequence[ProjectChange], outcomes: Sequence[DataOutcome]
) -> list[DataOutcome]:
    """Return the outcomes, with a dependency as written if a failure in `changes` has left it so.

    A retry of a half-finished migration may write nothing, and the data still needs a rollback.
    """
    written = {
        outcome.Place
        for change in changes
        if not change.DataReturned
        for failure in change.Failed
        for outcome in list_written_dependencies(failure.Data)
    }
    return [
        replace(outcome, IsUnwritten=False) if outcome.Place in written else outcome
        for outcome in outcomes
    ]


def has_dependency_snapshot(outcomes: Sequence[DataOutcome]) -> bool:
    return any(outcome.Snapshot for outcome in list_written_dependencies(outcomes))


def merge_outcomes(
    earlier: Sequence[DataOutcome], current: Sequence[DataOutcome]
) -> list[DataOutcome]:
    """Merge a failure's outcomes with the unresolved outcomes of earlier failures.

    The earlier outcomes take precedence, because later snapshots already contain their damage. Only
    a new CHANGED outcome replaces an earlier UNKNOWN one.
    """
    unresolved = {outcome.Place: outcome for outcome in list_unresolved(earlier)}
    for outcome in current:
        previous = unresolved.get(outcome.Place)
        if (
            previous
            and previous.Result is DataResult.UNKNOWN
            and outcome.Result is DataResult.CHANGED
        ):
            del unresolved[outcome.Place]  # at least the new damage can be reverted
    return [
        *unresolved.values(),
        *(outcome for outcome in current if outcome.Place not in unresolved),
    ]


def get_history_name(container: Container) -> str:
    """Return the container's name in a history: its service, or else its (renamable) name."""
    return container.explicit_labels.get(SERVICE_LABEL, container.name)


def make_version_key(container: Container) -> str:
    return format_version_key(container.image_id, container.explicit_labels)


def format_version_key(image_id: str, labels: Mapping[str, str] | None) -> str:
    """Return "IMAGE_ID CONFIG_HASH", which is stable when Compose recreates the same container."""
    config_hash = (labels or {}).get(f"{COMPOSE_PREFIX}config-hash", "")
    return f"{image_id} {config_hash}"


def is_failure_of(failure: FailedUpdate, container: Container) -> bool:
    """Return whether a failure in the container's history concerns its current version."""
    is_same_service = not container.project or failure.Service == get_history_name(container)
    return is_same_service and failure.Version == make_version_key(container)


def make_revert_command(container: Container, other_services: Sequence[str] = ()) -> str:
    """Return the command that restores a container's data from before its failed update.

    `other_services` are rolled back together with the data.
    """
    if container.project:
        services = dict.fromkeys([get_history_name(container), *other_services])
        args = ["compose", "-p", container.project, "rollback", "--with-data", *services]
    else:
        args = ["updates", "rollback", "--with-data", container.name]
    return join_command(["sampan", *args])
