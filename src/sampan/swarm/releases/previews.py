"""Describe a planned deploy or rollback, with its warnings. Pure."""

from sampan.swarm.domains.checks import list_domain_warnings
from sampan.swarm.releases import specs
from sampan.swarm.releases.convergence import summarize_error
from sampan.swarm.releases.history import StackHistory
from sampan.swarm.releases.record import ReleaseTarget
from sampan.swarm.releases.targets import TargetPlanner
from sampan.swarm.service_labels import list_label_warnings
from sampan.swarm.store.tables import Tables
from sampan.wire.projects.stacks import StackPreview, StackRollbackRequest


def preview_deploy(
    tables: Tables, planner: TargetPlanner, target: ReleaseTarget, refusals: list[str]
) -> StackPreview:
    warnings = _list_overwritten(planner, target)
    for name, service in target.services.items():
        if name in target.planned and not refusals:
            warnings += list_label_warnings(service.Spec)
            warnings += list_domain_warnings(tables, service.Spec)
            warnings += _list_earlier_failures(planner.history, target, name)[-1:]
    return StackPreview(
        Last=planner.history.last_number,
        Services=list(target.planned.values()),
        Warnings=list(dict.fromkeys(warnings)),
        Refusals=refusals,
    )


def preview_rollback(planner: TargetPlanner, target: ReleaseTarget) -> StackPreview:
    history = planner.history
    origin = f"release {history.release_number}"
    if history.is_between_releases or history.running:
        origin = f"the unfinished change {history.last_number}"
    summary = f"Rolling back {history.stack} from {origin} to release {target.returns_to}"
    if planner.is_noop(target):
        summary = f"{history.stack} already runs release {target.returns_to}"
    restored = {name: old.Spec for name, old in target.services.items() if name in target.planned}
    warnings = _list_overwritten(planner, target)
    if any(specs.runs_once(service.Spec) for service in target.previous.values()):
        warnings.append("a rollback runs no migration and restores no data")
    if broken := planner.list_broken(target):
        warnings.append(f"not ready, and not changed by this rollback: {', '.join(broken)}")
    return StackPreview(
        Last=history.last_number,
        Services=list(target.planned.values()),
        Warnings=warnings,
        Summary=summary,
        Specs=restored,
    )


def find_undelivered(history: StackHistory, request: StackRollbackRequest) -> StackPreview | None:
    """Describe the last change if it has done this rollback, and no client has seen its result."""
    last = history.last
    if last is None or last.number != history.release_number or request.To is not None:
        return None
    if not last.target.returns_to or last.status.is_delivered:
        return None
    return StackPreview(
        Last=last.number,
        Undelivered=last.target.change_id,
        Summary=f"Change {last.number} has already rolled {history.stack} back "
        f"to release {last.target.returns_to}",
    )


def _list_overwritten(planner: TargetPlanner, target: ReleaseTarget) -> list[str]:
    names = [name for name in planner.modified if name in target.planned]
    if not (names and planner.history.entries):
        return []
    return [f"changed outside a recorded change: {', '.join(names)}"]


def _list_earlier_failures(history: StackHistory, target: ReleaseTarget, name: str) -> list[str]:
    return [
        f"this version failed in change {entry.number}: {summarize_error(progress.error)}"
        for entry in history.entries
        if (progress := entry.status.services.get(name))
        and progress.error
        and not specs.list_differences(entry.target.services[name].Spec, target.services[name].Spec)
    ]
