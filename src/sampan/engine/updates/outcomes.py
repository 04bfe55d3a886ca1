"""Put into words what a failed update has left of the data. Pure."""

from collections.abc import Sequence

from sampan.engine.containers.kinds import SERVICE_LABEL
from sampan.engine.containers.record import Container
from sampan.wire.recorder.commands import join_command
from sampan.wire.replacement import DataOutcome, DataResult


def describe_outcomes(outcomes: Sequence[DataOutcome], old: Container) -> str:
    """Return a sentence about the data of a container whose update has failed; "" for no news."""
    clauses = [
        describe_outcome(outcome)
        for outcome in outcomes
        if outcome.Result is not DataResult.OF_DEPENDENCY
    ]
    needed = [outcome.Place for outcome in outcomes if outcome.Result is DataResult.OF_DEPENDENCY]
    if needed:
        clauses.append(f"{', '.join(needed)} of its dependencies may have been changed")
    if has_way_back(outcomes):
        clauses.append(f"this sets it back: {make_set_back_command(old)}")
    return "; ".join(clauses)


def describe_outcome(outcome: DataOutcome) -> str:
    place = outcome.Place
    match outcome.Result:
        case DataResult.SET_BACK:
            return f"{place} was set back, and what it replaced is kept as {outcome.Snapshot}"
        case DataResult.CHANGED:
            return f"{place} has changed, and wasn't set back to {outcome.Snapshot} ({outcome.Why})"
        case _:
            return f"{place} may have been changed ({outcome.Why})"


def list_unsettled(outcomes: Sequence[DataOutcome]) -> list[DataOutcome]:
    """Return the outcomes of the service's own places that weren't set back."""
    unsettled = {DataResult.CHANGED, DataResult.UNKNOWN}
    return [outcome for outcome in outcomes if outcome.Result in unsettled]


def has_way_back(outcomes: Sequence[DataOutcome]) -> bool:
    return any(outcome.Result is DataResult.CHANGED for outcome in outcomes)


def make_set_back_command(container: Container) -> str:
    """Return the command that returns a container's data to before its failed update."""
    if container.project:
        service = container.given_labels.get(SERVICE_LABEL, "")
        words = ["compose", "-p", container.project, "rollback", "--with-data", service]
    else:
        words = ["updates", "rollback", "--with-data", container.name]
    return join_command(["sampan", *words])
