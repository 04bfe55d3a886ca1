"""Plan the end of a change: its result, an automatic rollback, and what expires. Pure."""

from msgspec.structs import replace

from sampan.deploys.model import CancelMode
from sampan.errors import Conflict
from sampan.swarm.control.image_ids import STACK_LABEL
from sampan.swarm.model import Config, Release, Secret, Service
from sampan.swarm.releases import specs
from sampan.swarm.releases.convergence import list_run_tasks, may_have_started
from sampan.swarm.releases.history import StackHistory, iter_restorable
from sampan.swarm.releases.record import ServicePhase
from sampan.swarm.releases.targets import TargetPlanner
from sampan.swarm.store.interface import Change, Create, Remove, Update
from sampan.swarm.store.tables import Tables
from sampan.wire.projects.replacement import ChangeState
from sampan.wire.projects.stacks import ServiceAction


def make_rollback_id(change_id: str) -> str:
    """Return the ID of the automatic rollback that may follow a change."""
    return f"{change_id}-rollback"


def plan_result(
    tables: Tables, release: Release, now_ns: int, *, is_complete: bool
) -> list[Change]:
    """Plan the result, and an automatic rollback with it, so that no deploy gets in between."""
    status = release.status
    if is_complete:
        return [Update(replace(release, status=replace(status, state=ChangeState.DONE)))]
    state = ChangeState.CANCELLED if status.cancel else ChangeState.FAILED
    status = replace(status, state=state, one_way=_explain_irreversibility(tables, release))
    release = replace(release, status=status)
    history = StackHistory(tables, release.stack, release)
    is_declined = status.cancel.is_stronger_than(CancelMode.INTERRUPT)
    if (
        is_declined
        or release.target.returns_to
        or status.one_way
        or not history.is_between_releases
    ):
        return [Update(release)]
    planner = TargetPlanner(tables, history, now_ns)
    try:
        target = planner.plan_rollback(history.releases[-1])
    except Conflict as error:
        return [Update(replace(release, status=replace(status, one_way=error.message)))]
    target = replace(
        target,
        change_id=make_rollback_id(release.target.change_id),
        owner=release.target.owner,
        is_automatic=True,
    )
    return [Update(release), Create(planner.make_entry(target, release.number + 1))]


def _explain_irreversibility(tables: Tables, release: Release) -> str:
    """Return why the last release may not work on the data any more, or ""."""
    history = StackHistory(tables, release.stack)
    target = release.target
    for entry in history.unsettled:
        if entry.status.one_way:
            return entry.status.one_way
    for entry in history.map_leftovers().values():
        if entry.target.returns_to and not entry.target.is_automatic:
            return "an earlier rollback is unfinished"
    if target.returns_to:
        return ""
    for name, progress in release.status.services.items():
        change = target.planned[name]
        if change.Action is ServiceAction.RUN and _has_migrated(tables, history, release, name):
            return f"the migration {name} has begun"
        if change.StopsFirst and progress.phase is ServicePhase.READY:
            return f"the new version of {name} has not run side by side with the old one"
        if change.Action is ServiceAction.CREATE and target.early_removals:
            return f"a new service may have taken over the data of {min(target.early_removals)}"
    return ""


def _has_migrated(tables: Tables, history: StackHistory, release: Release, name: str) -> bool:
    """Return whether a version of a job that the last release doesn't have may have started."""
    spec = release.target.services[name].Spec
    known = history.base.target.services.get(name) if history.base else None
    if known and specs.is_same_version(known.Spec, spec):
        return False
    job = tables.find_named(Service, spec.Name)
    return job is None or any(map(may_have_started, list_run_tasks(tables, job)))


def list_unused_files(tables: Tables, release: Release) -> list[Secret | Config]:
    """Return the stack's content-named files that no service and no release needs."""
    needed = [service.Spec for _, service in iter_restorable(tables)]
    for service in tables.all(Service):
        needed += filter(None, (service.spec, service.previous_spec))
    used = set().union(*(specs.list_referenced_ids(tables, spec) for spec in needed))
    files: list[Secret | Config] = [*tables.all(Secret), *tables.all(Config)]
    return [
        file
        for file in files
        if file.spec.Name in release.target.files
        and (file.spec.Labels or {}).get(STACK_LABEL) == release.stack
        and file.id not in used
    ]


def plan_expiry(tables: Tables, release: Release) -> list[Change]:
    """Plan to remove the expired entries, and once they are gone, the files that they needed."""
    expired = StackHistory(tables, release.stack).list_expired()
    return [Remove(item) for item in expired or list_unused_files(tables, release)]
