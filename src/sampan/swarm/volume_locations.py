"""Tracks which node has a moving volume, and authorizes transfers. Runs on every manager.

    task's node                         manager                        node that has the volume
      | -- locate ----------------------> |
      | -- fetch changes since ... --------------- allowed? ---> | <---- |  while the old task runs
      | -- copied ----------------------> |
      |            (the old task is stopped, see orchestrator/starter.py)
      | -- locate; fetch the rest ---------------- allowed? ---> | <---- |  the volume is unused now
      | -- claim -----------------------> |

Every start of such a task is preceded by a `claim`, which updates the volume's record. If a task
starts on the source in the meantime, the other node's claim fails and it fetches again. Two tasks
therefore never write at once.

A node can act only for its own desired tasks. `sampan volume send` has no task: the sender's target
is recorded as an offer, and only that target may report the copy.
"""

from contextlib import suppress
from types import NoneType

import msgspec
from msgspec.structs import replace

from sampan.errors import Conflict, Denied, NotFound
from sampan.lib.go import gotime
from sampan.swarm.control.lookup import get_object
from sampan.swarm.model import Node, Task, Volume, VolumeCopy, generate_id
from sampan.swarm.orchestrator.tasks import is_desired, is_on_node
from sampan.swarm.peer.methods import PeerMethod
from sampan.swarm.peer.server import PeerRoute
from sampan.swarm.states import NodeState, TaskState
from sampan.swarm.store.interface import (
    Change,
    Create,
    ObjectMissing,
    OutOfDate,
    Store,
    Update,
    update_node,
)
from sampan.swarm.volume_moves import (
    get_exchange_address,
    get_node_name,
    locate_volume,
    map_moving_volumes,
)
from sampan.wire.extensions.labels import read_labels

MAX_ATTEMPTS = 10
REMOVE_OUTDATED = "remove"
RENAME_OUTDATED = "set aside"
SEND_VOLUMES_LABEL = "org.sampan.send-volumes"  # a node label, which only managers can set
MAX_OFFERS = 100  # per node; a failed send leaves its offer behind


class VolumeRequest(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A request about a volume.

    `version` is the record's version as the caller knows it. `node` is the other end of a transfer.
    `copy_id` is the id of the caller's copy of the volume.
    """

    volume: str
    task: str = ""
    node: str = ""
    version: int = 0
    copy_id: str = msgspec.field(name="mark", default="")


class VolumeFetchSource(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The node to fetch a volume from.

    `source` is "" if the volume is on the caller's node or on no node yet. `copy_id` identifies the
    copy that the local volume must be. `reason` explains an unavailable volume.
    """

    version: int = 0
    source: str = ""
    source_name: str = ""
    addr: str = ""
    copy_id: str = msgspec.field(name="mark", default="")
    reason: str = msgspec.field(name="why", default="")


class VolumePeer(msgspec.Struct, frozen=True, kw_only=True):
    """The node at the other end of a `volume send`."""

    node: str
    name: str
    addr: str


LOCATE = PeerMethod("/volumes/place", VolumeRequest, VolumeFetchSource)
CLAIM = PeerMethod("/volumes/claim", VolumeRequest, int)
COPIED = PeerMethod("/volumes/copied", VolumeRequest, NoneType)
ALLOWED = PeerMethod("/volumes/allowed", VolumeRequest, NoneType)
OUTDATED = PeerMethod("/volumes/outdated", list[str], dict[str, str])
TARGET = PeerMethod("/volumes/target", VolumeRequest, VolumePeer)
OFFERED = PeerMethod("/volumes/offered", VolumeRequest, VolumePeer)


class VolumeBusy(Conflict):
    def __init__(self, volume: str, user: str) -> None:
        super().__init__(f"volume {volume} is still in use by {user}")


class VolumeLocator:
    """Handles the peer calls that locate, claim and copy moving volumes."""

    def __init__(self, store: Store) -> None:
        self._store = store

    def locate(self, node_id: str, request: VolumeRequest) -> VolumeFetchSource:
        """Return where the caller's task gets its volume, with the record's version.

        `source` is "" if the volume is on the caller's node or on none. Sets `reason` instead if
        the volume is unavailable or its node's version cannot send it. Raises ObjectMissing unless
        the task is the caller's, is desired, and has this moving volume.
        """
        task, mode = self._get_task(node_id, request)
        location = locate_volume(self._store.tables, task, request.volume, mode)
        record = self._store.tables.find_named(Volume, request.volume)
        version = record.version if record is not None else 0
        if location.unavailable_reason:
            return VolumeFetchSource(version=version, reason=location.unavailable_reason)
        if location.node_id in {"", node_id}:
            recorded_mark = (
                record.copy_id if record is not None and record.node_id == node_id else ""
            )
            return VolumeFetchSource(version=version, copy_id=location.copy_id or recorded_mark)
        source = self._store.tables.find(Node, location.node_id)
        if source is None or not get_exchange_address(source):
            name = get_node_name(source) if source else location.node_id
            reason = f"volume {request.volume} is on node {name}, whose version can't send it"
            return VolumeFetchSource(version=version, reason=reason)
        return VolumeFetchSource(
            version=version,
            source=source.id,
            source_name=get_node_name(source),
            addr=get_exchange_address(source),
        )

    async def claim(self, node_id: str, request: VolumeRequest) -> int:
        """Record the caller as the volume's node, and return the new revision.

        Creates a missing record, and drops the caller's copy record. If the previous node is down
        or removed, it is added to `abandoned_nodes`. Raises OutOfDate if `request.version` is
        stale, VolumeBusy, or ObjectMissing if the caller has no such desired task.
        """
        task, _ = self._get_task(node_id, request)
        tables = self._store.tables
        volume = tables.find_named(Volume, request.volume)
        if (volume.version if volume is not None else 0) != request.version:
            raise OutOfDate
        if volume is None:
            new = Volume(id=generate_id(), name=request.volume, node_id=node_id, task_id=task.id)
            return await self._store.apply(Create(new))
        self._check_free(volume, task)
        copies = {
            holder_id: copy for holder_id, copy in volume.copies.items() if holder_id != node_id
        }
        previous_node = tables.find(Node, volume.node_id)
        abandoned_nodes = set(volume.abandoned_nodes) - {node_id}
        if volume.node_id != node_id and (
            previous_node is None or previous_node.status.state == NodeState.DOWN
        ):
            abandoned_nodes.add(volume.node_id)
        changed = replace(
            volume,
            node_id=node_id,
            copy_id=request.copy_id or volume.copy_id,
            task_id=task.id,
            copies=copies,
            abandoned_nodes=tuple(sorted(abandoned_nodes)),
        )
        return await self._store.apply(Update(changed))

    def _check_free(self, volume: Volume, task: Task) -> None:
        """Raise VolumeBusy if another task that has started on a live node holds the volume."""
        holder = self._store.tables.find(Task, volume.task_id)
        if holder is None or holder.id == task.id or not is_on_node(holder):
            return
        node = self._store.tables.find(Node, holder.node_id)
        is_node_up = node is not None and node.status.state != NodeState.DOWN
        if holder.status.state >= TaskState.STARTING and node is not None and is_node_up:
            raise VolumeBusy(volume.name, f"task {holder.name} on node {get_node_name(node)}")

    async def record_copy(self, node_id: str, request: VolumeRequest) -> None:
        """Record that the caller has just made a complete copy, for its task or after an offer.

        Raises ObjectMissing, Denied, or OutOfDate after MAX_ATTEMPTS conflicts.
        """
        for _ in range(MAX_ATTEMPTS):
            with suppress(OutOfDate):
                await self._store.apply(*self._plan_copy(node_id, request))
                return
        raise OutOfDate

    def _plan_copy(self, node_id: str, request: VolumeRequest) -> list[Change]:
        """Plan the changes that record the node's copy of a volume as the newest.

        Creates a missing volume record. Without a task, consumes the sender's offer. Raises Denied
        if there is no such offer or no node has the volume, or ObjectMissing for a wrong task.
        """
        tables = self._store.tables
        changes: list[Change] = []
        if request.task:
            task, mode = self._get_task(node_id, request)
            owner_id = locate_volume(tables, task, request.volume, mode).node_id
            if not owner_id:
                raise Denied(f"no node has volume {request.volume}")
        else:
            source = self._get_sender(node_id, request)
            owner_id = source.id
            offers = tuple(offer for offer in source.offers if offer != (request.volume, node_id))
            changes.append(Update(replace(source, offers=offers)))
        volume = tables.find_named(Volume, request.volume)
        # This copy must sort as the newest, even if the clock was ahead for the others.
        min_times_ns = [copy.taken_ns + 1 for copy in volume.copies.values()] if volume else []
        taken_ns = max([gotime.now_ns(), *min_times_ns])
        copy = VolumeCopy(copy_id=request.copy_id, taken_ns=taken_ns, task_id=request.task)
        if volume is None:
            new = Volume(
                id=generate_id(), name=request.volume, node_id=owner_id, copies={node_id: copy}
            )
            return [*changes, Create(new)]
        return [*changes, Update(replace(volume, copies={**volume.copies, node_id: copy}))]

    def check_allowed(self, source_id: str, request: VolumeRequest) -> None:
        """Raise Denied unless `request.node` has a task for the volume, and the caller has it."""
        try:
            task, mode = self._get_task(request.node, request)
        except NotFound as error:
            raise Denied(f"node {request.node} has no task for volume {request.volume}") from error
        if locate_volume(self._store.tables, task, request.volume, mode).node_id != source_id:
            raise Denied(f"volume {request.volume} isn't on this node any more")

    def get_offering_peer(self, node_id: str, request: VolumeRequest) -> VolumePeer:
        """Return the address of the node that offers the caller a volume. Raises Denied."""
        source = self._get_sender(node_id, request)
        return VolumePeer(
            node=source.id, name=get_node_name(source), addr=get_exchange_address(source)
        )

    def _get_sender(self, node_id: str, request: VolumeRequest) -> Node:
        """Return `request.node` if it may send the volume and has offered it. Raises Denied."""
        source = self._check_sender(request.node, request.volume)
        if (request.volume, node_id) not in source.offers:
            raise Denied(
                f"node {get_node_name(source)} hasn't offered volume {request.volume} to this node"
            )
        return source

    def _check_sender(self, node_id: str, name: str) -> Node:
        """Return the node if it has the volume, or if it is trusted and the volume is unknown.

        Managers and nodes with SEND_VOLUMES_LABEL are trusted. Otherwise raises Denied.
        """
        tables = self._store.tables
        node = tables.find(Node, node_id)
        volume = tables.find_named(Volume, name)
        if node is None or (volume is not None and volume.node_id != node_id):
            raise Denied(f"volume {name} isn't on node {node_id}")
        is_trusted = (
            node.role == "manager"
            or read_labels(node.spec.Labels).get(SEND_VOLUMES_LABEL) == "true"
        )
        if volume is None and not is_trusted:
            raise Denied(
                f"volume {name} doesn't move with a task, so a worker may send it only after this "
                f"on a manager: sampan node update --label-add {SEND_VOLUMES_LABEL}=true "
                f"{get_node_name(node)}"
            )
        return node

    async def collect_outdated(self, node_id: str, names: list[str]) -> dict[str, str]:
        """Map the caller's outdated volumes to REMOVE_OUTDATED or RENAME_OUTDATED; drop their copy
        records.

        A volume is outdated if another node has it, unless the caller's copy came from `volume
        send` or belongs to a desired task. Old content is retained until the new task runs.
        RENAME_OUTDATED applies if the caller is in the volume's `abandoned_nodes`.
        """
        tables = self._store.tables
        outdated = {}
        for name in names:
            volume = tables.find_named(Volume, name)
            if volume is None or volume.node_id == node_id:
                continue
            copy = volume.copies.get(node_id)
            copy_task = tables.find(Task, copy.task_id) if copy is not None else None
            if copy is not None and (
                not copy.task_id or (copy_task is not None and is_desired(copy_task))
            ):
                continue
            holder = tables.find(Task, volume.task_id)
            if copy is None and holder is not None and holder.status.state < TaskState.RUNNING:
                continue  # retain the old content until the new task runs
            if copy is not None:
                other_copies = {
                    holder_id: holder_copy
                    for holder_id, holder_copy in volume.copies.items()
                    if holder_id != node_id
                }
                await self._store.apply(Update(replace(volume, copies=other_copies)))
            outdated[name] = (
                RENAME_OUTDATED if node_id in volume.abandoned_nodes else REMOVE_OUTDATED
            )
        return outdated

    async def record_offer(self, node_id: str, request: VolumeRequest) -> VolumePeer:
        """Store the caller's offer of a volume, and return the receiving node.

        Retains the newest MAX_OFFERS. Raises NotFound for an unknown receiver, Denied for an
        untrusted sender, and Conflict if another node has the volume or the receiver is the caller,
        down or too old.
        """
        tables = self._store.tables
        node = get_object(tables, Node, request.node)
        volume = tables.find_named(Volume, request.volume)
        if volume is not None and volume.node_id != node_id:
            owner = tables.find(Node, volume.node_id)
            name = get_node_name(owner) if owner is not None else volume.node_id
            raise Conflict(f"volume {request.volume} is on node {name}: send it from there")
        if node.id == node_id:
            raise Conflict(f"volume {request.volume} is already on node {get_node_name(node)}")
        if node.status.state == NodeState.DOWN or not get_exchange_address(node):
            problem = "is down" if node.status.state == NodeState.DOWN else "runs an older version"
            raise Conflict(f"node {get_node_name(node)} {problem}")
        self._check_sender(node_id, request.volume)
        offer = (request.volume, node.id)

        def add_offer(sender: Node) -> Node:
            others = [other for other in sender.offers if other != offer]
            return replace(sender, offers=(*others, offer)[-MAX_OFFERS:])

        await update_node(self._store, node_id, add_offer)
        return VolumePeer(node=node.id, name=get_node_name(node), addr=get_exchange_address(node))

    def _get_task(self, node_id: str, request: VolumeRequest) -> tuple[Task, str]:
        """Return the node's desired task and its volume's mode. Raises ObjectMissing."""
        task = self._store.tables.find(Task, request.task)
        mode = map_moving_volumes(task).get(request.volume) if task is not None else None
        if task is None or task.node_id != node_id or mode is None or not is_desired(task):
            raise ObjectMissing("task", request.task)
        return task, mode

    def list_routes(self) -> list[PeerRoute]:
        """Return the peer routes; all except CLAIM refresh the store's replica first."""
        refresh = self._store.refresh
        return [
            LOCATE.route(self.locate, before=refresh),
            CLAIM.route(self.claim),
            COPIED.route(self.record_copy, before=refresh),
            ALLOWED.route(self.check_allowed, before=refresh),
            OUTDATED.route(self.collect_outdated, before=refresh),
            TARGET.route(self.record_offer, before=refresh),
            OFFERED.route(self.get_offering_peer, before=refresh),
        ]
