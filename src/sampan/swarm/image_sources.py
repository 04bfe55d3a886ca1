"""Finds the nodes that have a task's image; every manager derives that from the tasks.

    some nodes already have it               any of those nodes
    several nodes need it at the same time   the first pulls it from the registry; the others wait
                                             for that node
    no node has it                           the registry

A node has an image if it has prepared a task of the same service and version. If the image is
pinned by digest, a task of any service with the same registry credentials, or with none, counts
too.
"""

import random
from collections.abc import Iterator

import msgspec

from sampan.errors import Denied
from sampan.oci.reference import parse_reference
from sampan.swarm.agent.container_spec import get_container_spec
from sampan.swarm.model import Node, Service, Task
from sampan.swarm.orchestrator.tasks import is_desired
from sampan.swarm.peer.methods import PeerMethod
from sampan.swarm.peer.server import PeerRoute
from sampan.swarm.states import NodeState, TaskState
from sampan.swarm.store.interface import ObjectMissing, Store
from sampan.swarm.store.tables import Tables
from sampan.swarm.volume_moves import get_exchange_address

MAX_SOURCES = 3  # nodes to try before the registry


class ImageQuery(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A query about a task's image. `node` is set when one node asks on behalf of another.

    `by_id` asks for the image with the task's image id, whatever the task's image name means now.
    """

    task: str
    node: str = ""
    by_id: bool = False


class ImageHolder(msgspec.Struct, frozen=True, kw_only=True):
    node: str
    addr: str


class ImageSourceList(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The nodes to fetch from; none means the registry.

    With `is_pulling`, they are still pulling it.
    """

    nodes: tuple[ImageHolder, ...] = ()
    is_pulling: bool = msgspec.field(name="soon", default=False)


FIND_SOURCES = PeerMethod("/images/sources", ImageQuery, ImageSourceList)
GET_ALLOWED_IMAGE = PeerMethod("/images/allowed", ImageQuery, str)


def find_sources(tables: Tables, task: Task) -> ImageSourceList:
    """Return up to `MAX_SOURCES` random other nodes that have the task's image.

    Without any, returns the node of the oldest task that is fetching it, with `is_pulling`. The
    list is empty if that is the task's own node, or no task is fetching it.
    """
    holders: dict[str, ImageHolder] = {}
    pullers: list[tuple[int, str, ImageHolder]] = []
    for other, source in _list_holders(tables, task):
        if _has_image(other):
            holders[source.node] = source
        elif is_desired(other) and TaskState.ASSIGNED <= other.status.state < TaskState.READY:
            pullers.append((other.created_ns, other.id, source))
    holders.pop(task.node_id, None)
    if holders:
        sources = list(holders.values())
        return ImageSourceList(nodes=tuple(random.sample(sources, min(MAX_SOURCES, len(sources)))))
    first = min(pullers, default=None, key=lambda candidate: candidate[:2])
    if first is None or first[2].node == task.node_id:
        return ImageSourceList()
    return ImageSourceList(nodes=(first[2],), is_pulling=True)


def _list_holders(tables: Tables, task: Task) -> Iterator[tuple[Task, ImageHolder]]:
    """Yield the tasks with the same image, `task` included, whose nodes can serve images.

    For a tag, only the same service and spec version count; for a digest, also services with the
    same credentials or none. The node must not be down, and needs an exchange address.
    """
    image = get_container_spec(task).Image
    is_pinned = parse_reference(image).digest is not None
    own_auth = _get_auth(tables, task)
    for other in tables.all(Task) if is_pinned else tables.list_service_tasks(task.service_id):
        container = other.spec.ContainerSpec
        if container is None or container.Image != image:
            continue
        is_same_service = other.service_id == task.service_id
        if not is_same_service and _get_auth(tables, other) not in {"", own_auth}:
            continue
        if not is_pinned and other.spec_version != task.spec_version:
            continue  # a tag may mean something else by now
        node = tables.find(Node, other.node_id)
        if node is None or node.status.state == NodeState.DOWN or not get_exchange_address(node):
            continue
        yield other, ImageHolder(node=node.id, addr=get_exchange_address(node))


def _has_image(task: Task) -> bool:
    """Return whether the task is ready, starting or running, or has had a container."""
    state = task.status.state
    return TaskState.READY <= state <= TaskState.RUNNING or task.status.container is not None


def check_private_access(tables: Tables, task: Task) -> None:
    """Raise Denied if services have credentials for the image, but none equal the task's."""
    image = get_container_spec(task).Image
    task_auth = _get_auth(tables, task)
    image_auths = {
        service.registry_auth
        for service in tables.all(Service)
        if (container := service.spec.TaskTemplate.ContainerSpec) and container.Image == image
    } - {""}
    if image_auths and task_auth not in image_auths:
        raise Denied(f"{image} is private: its service has no credentials for it")


def _get_auth(tables: Tables, task: Task) -> str:
    """Return the registry credentials of the task's service, or ""."""
    service = tables.find(Service, task.service_id)
    return service.registry_auth if service is not None else ""


def get_task_on(tables: Tables, node_id: str, task_id: str) -> Task:
    """Return the task. Raises ObjectMissing, also if it is on another node."""
    task = tables.find(Task, task_id)
    if task is None or task.node_id != node_id:
        raise ObjectMissing("task", task_id)
    return task


class ImageSources:
    def __init__(self, store: Store) -> None:
        self._store = store

    def find(self, node_id: str, query: ImageQuery) -> ImageSourceList:
        """Return the sources for the caller's task. Raises ObjectMissing for any other task."""
        return find_sources(
            self._store.tables, get_task_on(self._store.tables, node_id, query.task)
        )

    def get_allowed_image(self, source_id: str, query: ImageQuery) -> str:
        """Return the image that `query.node` may fetch from the caller.

        Raises Denied unless that node has the task, the task is still desired, and the caller has a
        task with the same image.
        """
        try:
            task = get_task_on(self._store.tables, query.node, query.task)
        except ObjectMissing as error:
            raise Denied(f"node {query.node} has no such task") from error
        if not is_desired(task) or all(
            source.node != source_id for _, source in _list_holders(self._store.tables, task)
        ):
            raise Denied(f"node {query.node} gets its image from another source")
        return get_container_spec(task).Image

    def routes(self) -> list[PeerRoute]:
        return [
            FIND_SOURCES.route(self.find),
            GET_ALLOWED_IMAGE.route(self.get_allowed_image, before=self._store.refresh),
        ]
