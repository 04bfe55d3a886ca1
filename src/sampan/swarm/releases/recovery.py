"""Cancel the running changes after `swarm init --force-new-cluster`.

The store may then be a snapshot, or a replica that missed the last writes. A change may have got
further than its release says, so continuing it could repeat a migration.
"""

from contextlib import suppress

from sampan.deploys.model import CancelMode
from sampan.swarm.model import Release
from sampan.swarm.releases.cancellation import plan_cancellation
from sampan.swarm.releases.history import is_running
from sampan.swarm.releases.writes import ChangedExternally, ServiceWrites
from sampan.swarm.store.interface import Store
from sampan.wire.projects.stacks import ServiceAction

_REASON = "the swarm was recovered with --force-new-cluster"


async def cancel_recovered_changes(store: Store, now_ns: int) -> None:
    """Cancel each change and suspend its migrations. Call it before the manager serves."""
    for release in filter(is_running, store.tables.all(Release)):
        await store.apply(*plan_cancellation(release, CancelMode.YIELD, _REASON))
        for name, change in release.target.planned.items():
            stored = store.tables.find(Release, release.id)
            if stored and change.Action is ServiceAction.RUN:
                error = f"service {name} was interrupted: its outcome is unknown, because {_REASON}"
                writes = ServiceWrites(store.tables, stored, name, now_ns)
                with suppress(ChangedExternally):  # the job no longer exists
                    await store.apply(*writes.plan_undo(error))
