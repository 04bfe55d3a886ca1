"""Cancel a running change, and delete a history. Any manager does that, through the store."""

import asyncio
from collections.abc import Callable, Sequence

from msgspec.structs import replace

from sampan.deploys.model import CancelMode
from sampan.swarm.model import Release, Service
from sampan.swarm.releases import pins, specs
from sampan.swarm.releases.history import StackHistory
from sampan.swarm.store.interface import Change, ObjectMissing, OutOfDate, Remove, Store, Update
from sampan.swarm.store.tables import Tables


async def apply_plan(store: Store, plan: Callable[[], Sequence[Change]]) -> None:
    """Write the changes that `plan` returns, and plan again after a conflict."""
    while changes := plan():
        try:
            await store.apply(*changes)
        except (OutOfDate, ObjectMissing):
            await asyncio.sleep(0)
        else:
            return


def plan_cancellation(release: Release, mode: CancelMode, reason: str) -> list[Change]:
    """Plan to cancel a running change, unless it has a cancellation that is as strong."""
    if not mode.is_stronger_than(release.status.cancel):
        return []
    status = replace(release.status, cancel=mode, cancel_reason=reason)
    return [Update(replace(release, status=status))]


def plan_service_removal(tables: Tables, service_id: str) -> list[Change]:
    """Plan a client's removal of a service, with its effects on the history of an atomic stack.

    The history is deleted with the last service. Otherwise it records where the volumes are, and a
    running change is cancelled. That write also orders concurrent removals.
    """
    service = tables.find(Service, service_id)
    if service is None:
        return []
    history = StackHistory(tables, specs.get_stack(service.spec))
    if history.last is None or len(specs.map_services(tables, history.stack)) == 1:
        return [Remove(service), *map(Remove, history.entries)]
    status = replace(history.last.status, volume_nodes=pins.locate_volumes(tables, history))
    if history.running and CancelMode.YIELD.is_stronger_than(status.cancel):
        reason = f"the service {service.spec.Name} was removed"
        status = replace(status, cancel=CancelMode.YIELD, cancel_reason=reason)
    return [Remove(service), Update(replace(history.last, status=status))]
