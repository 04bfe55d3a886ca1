"""Peer-to-peer image distribution, so that a service's image is pulled from its registry once.

A node serves manifests and blobs over the swarm's TLS, like a registry mirror. The puller fetches
only missing layers, verifies each digest, and falls back to the registry. A manager names the
sources and authorizes access (swarm/image_sources.py).

Tasks refer to a locally built image by id, because each build moves its tag. Managers send such an
image layer by layer (image_layers.py). The last resort is a `docker save` archive from a manager,
for an unreachable registry and for older managers. A node gets only its own tasks' images, and
private images only with their credentials.
"""

import asyncio
import logging
import random
from collections.abc import (
    AsyncGenerator,
    AsyncIterator,
    Awaitable,
    Callable,
    Collection,
    Mapping,
    Sequence,
)
from contextlib import aclosing, asynccontextmanager, suppress
from functools import partial

import aiohttp
from aiohttp import web
from msgspec import Struct, field

from sampan.daemon.tasks.image_layers import DESCRIBE_IMAGE, LayerQuery, LayerTransfer
from sampan.engine.images.remote.pull import Puller
from sampan.engine.images.tar import Loader, Saver
from sampan.errors import Internal, InvalidArgument, NotFound, SampanError, Unavailable
from sampan.lib.concurrency.locks import KeyedLocks
from sampan.lib.concurrency.workers import Workers
from sampan.lib.log import fields
from sampan.lib.structs import BaseComponent
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import parse_digest
from sampan.oci.reference import Reference, parse_reference
from sampan.registry.client import Repository
from sampan.registry.failures import ErrorResponse, Unreachable
from sampan.registry.keychain import ANONYMOUS, Credentials
from sampan.registry.resolver import ManifestResolver
from sampan.registry.settings import RegistryEndpoint
from sampan.registry.transport import READ_TIMEOUT_S, Body
from sampan.store.content import ContentStore
from sampan.store.images import ImageStore
from sampan.swarm.agent.container_spec import get_container_spec
from sampan.swarm.control.image_ids import ManagerImage
from sampan.swarm.image_sources import (
    FIND_SOURCES,
    GET_ALLOWED_IMAGE,
    ImageHolder,
    ImageQuery,
    check_private_access,
    get_task_on,
)
from sampan.swarm.model import Task
from sampan.swarm.peer import error_codec
from sampan.swarm.peer.client import ManagerCaller, PeerClient
from sampan.swarm.peer.client import NodeUnreachable as PeerUnreachable
from sampan.swarm.peer.server import MEMBERS, PeerCall, PeerRoute
from sampan.swarm.store.interface import Store

log = logging.getLogger(__name__)

PEER_PULL_TIMEOUT_S = 600.0  # for the node that pulls the image from the registry
POLL_INTERVAL_S = 0.5
GRANT_TTL_S = 60.0
ARCHIVE_PATH = "/images/task"
ARCHIVE_READ_TIMEOUT_S = 120.0


class _Grant(Struct, frozen=True):
    """An expiring grant of the blobs that one node may fetch for one task."""

    root_manifest: Descriptor
    digests: frozenset[str]
    expires_at_s: float


class SharedImages(BaseComponent):
    """Fetches images from other nodes and serves them. `managers` is None outside of a swarm."""

    images: ImageStore
    content: ContentStore
    puller: Puller
    saver: Saver
    loader: Loader
    workers: Workers
    managers: ManagerCaller | None = None
    _grants: dict[tuple[str, str], _Grant] = field(default_factory=dict)
    _fetches: KeyedLocks = field(default_factory=KeyedLocks)  # by image; waiters need the result
    _layers: LayerTransfer | None = None

    @property
    def layers(self) -> LayerTransfer:
        if self._layers is None:
            self._layers = LayerTransfer(**self.loader.stores, events=self.loader.events)
        return self._layers

    # --- fetching ---------------------------------------------------------------------------------

    async def fetch(self, task: Task, reference: Reference) -> bool:
        """Pull the task's image from other nodes; return whether that worked.

        Waits up to PEER_PULL_TIMEOUT_S for a node that is still pulling the image. A SampanError is
        only logged. Returns False outside a swarm, or if no node has the image.
        """
        loop = asyncio.get_running_loop()
        deadline = loop.time() + PEER_PULL_TIMEOUT_S
        while self.managers is not None:
            client = self.managers.client
            try:
                sources = await self.managers.call(FIND_SOURCES, ImageQuery(task=task.id))
            except SampanError as error:  # no manager is reachable, or it runs an older version
                log.debug(fields("task.image_sources", task=task.id, why=error.message))
                return False
            if not sources.nodes:
                return False
            try:
                await self._pull(client, task, reference, sources.nodes)
            except SampanError as error:
                if not sources.is_pulling or loop.time() > deadline:
                    log.info(fields("task.image_not_shared", task=task.id, why=error.message))
                    return False
            else:
                log.info(fields("task.image_shared", task=task.id, nodes=len(sources.nodes)))
                return True
            await asyncio.sleep(POLL_INTERVAL_S * random.uniform(0.5, 1.5))  # noqa: S311 - no secret
        return False

    async def _pull(
        self, client: PeerClient, task: Task, reference: Reference, nodes: Sequence[ImageHolder]
    ) -> None:
        """Pull a task's image from the given nodes instead of its registry."""
        resolver = ManifestResolver(_PeerRegistries(client, task.id, nodes))
        pull = self.puller.pull_reference
        await finish_pull(pull(reference, platform=None, credentials=ANONYMOUS, resolver=resolver))

    async def fetch_archive(self, task: Task) -> None:
        """Load the image with the task's image name from a manager, unless this node has it."""
        image = get_container_spec(task).Image
        await self._fetch_from_managers(
            image, partial(self._load_archive, ImageQuery(task=task.id))
        )

    async def fetch_by_id(self, query: LayerQuery, tag: str) -> str:
        """Copy an image from a manager unless this node has it, and give it the `tag`.

        Returns the last error if a manager that may have the image didn't deliver it, else "".
        """
        failure = await self._fetch_from_managers(
            query.image, partial(self._copy_layers, query, tag)
        )
        if query.task and tag and not await self.has_image(tag):
            with suppress(NotFound):  # otherwise the node had the image under another name
                image = await self.workers.run(self.images.resolve, query.image)
                await self.workers.run(self.layers.tag, image, tag)
        return failure

    async def _fetch_from_managers(
        self, image: str, fetch: Callable[[PeerClient, str], Awaitable[None]]
    ) -> str:
        """Try the managers in turn; return the last error other than NotFound, or ""."""
        async with self._fetches.hold(image):
            if (caller := self.managers) is None or await self.has_image(image):
                return ""
            failure = ""
            for address in caller.managers.list_in_order():
                try:
                    await fetch(caller.client, address)
                except NotFound:
                    continue
                except (SampanError, OSError) as error:
                    failure = error.message if isinstance(error, SampanError) else str(error)
                    log.info(fields("image.not_sent", image=image, manager=address, why=failure))
                else:
                    return ""
            return failure

    async def _copy_layers(
        self, query: LayerQuery, tag: str, client: PeerClient, address: str
    ) -> None:
        try:
            offer = await client.call(address, DESCRIBE_IMAGE, query)
        except Internal as error:  # an older manager has no such route
            if not query.task:
                raise Unavailable(f"manager {address} can't send layers: upgrade it") from error
            await self._load_archive(ImageQuery(task=query.task, by_id=True), client, address)
        else:
            await self.layers.receive(client, address, query, offer, tag)

    async def _load_archive(self, query: ImageQuery, client: PeerClient, address: str) -> None:
        async with (
            client.download(
                address, ARCHIVE_PATH, query, read_timeout_s=ARCHIVE_READ_TIMEOUT_S
            ) as chunks,
            aclosing(self.loader.load(chunks, quiet=True)) as progress,
        ):
            failures = [str(item["error"]) async for item in progress if "error" in item]
        if failures:
            raise Unavailable(failures[0])
        log.info(fields("task.image_handed", task=query.task, manager=address))

    async def has_image(self, image: str) -> bool:
        """Return whether this node has an image with this name or id."""
        try:
            await self.workers.run(self.images.resolve, image)
        except SampanError:
            return False
        return True

    async def find_local(self, name: str) -> ManagerImage | None:
        """Return this node's image with a tag; None if it is missing, and for a digest or an id."""
        return await self.workers.run(self._find_local, name)

    def _find_local(self, name: str) -> ManagerImage | None:
        try:
            reference = parse_tagged(name)
        except InvalidArgument:
            return None
        image = None if reference.digest else self.images.find(reference)
        if image is None:
            return None
        repositories = {digest.partition("@")[0] for digest in self.images.list_digests(image.id)}
        return ManagerImage(
            id=image.id,
            created_ns=image.created_ns,
            is_in_registry=reference.familiar_name in repositories,
        )

    # --- serving ----------------------------------------------------------------------------------

    def routes(self) -> list[PeerRoute]:
        return [PeerRoute("GET", "/images/{task}/{kind}/{name}", MEMBERS, self._serve_content)]

    def make_archive_route(self, store: Store) -> PeerRoute:
        """Return the route on which a manager sends a node the image of one of its tasks.

        The response is a `docker save` archive. Access to a private image is checked.
        """

        async def send_archive(call: PeerCall) -> web.StreamResponse:
            request = await call.read_body(ImageQuery)
            task = get_task_on(store.tables, call.node_id, request.task)
            check_private_access(store.tables, task)
            container = get_container_spec(task)
            name = container.Image
            if request.by_id:
                tagged = await self.find_local(name)
                # While the tag still names this image, the archive moves the node's tag too.
                is_tagged = tagged is not None and tagged.id == container.ImageID
                name = str(parse_tagged(name)) if is_tagged else container.ImageID
            async with aclosing(self.saver.save([name])) as chunks:
                return await call.respond_stream(chunks)

        return PeerRoute("POST", ARCHIVE_PATH, MEMBERS, send_archive)

    async def _serve_content(self, call: PeerCall) -> web.StreamResponse:
        """Serve a manifest or blob of a task's image to a node that is allowed to have it.

        A tag selects the root manifest. Raises Denied, or NotFound for a digest that is missing or
        not part of the image.
        """
        params = call.request.match_info
        grant = await self._get_grant(call.node_id, params["task"])
        name = (
            grant.root_manifest.digest
            if ":" not in params["name"]
            else parse_digest(params["name"])
        )
        if name not in grant.digests or not await self.workers.run(self.content.has, name):
            raise NotFound(f"{name} isn't on this node, or isn't part of the task's image")
        if params["kind"] != "manifests":
            return web.FileResponse(self.content.path(name))
        descriptor = await self.workers.run(self.images.root_manifests.find_descriptor, name)
        media_type = (
            descriptor.mediaType if descriptor is not None else grant.root_manifest.mediaType
        )
        body = await self.workers.run(self.content.read, name)
        return web.Response(
            body=body, headers={"Content-Type": media_type, "Docker-Content-Digest": name}
        )

    async def _get_grant(self, node_id: str, task_id: str) -> _Grant:
        """Return the blobs that a manager lets the node fetch. Raises Denied, NotFound.

        The grant is cached for GRANT_TTL_S.
        """
        now_s = asyncio.get_running_loop().time()
        self._grants = {
            key: grant for key, grant in self._grants.items() if grant.expires_at_s > now_s
        }
        cached_grant = self._grants.get((node_id, task_id))
        if cached_grant is not None:
            return cached_grant
        if self.managers is None:
            raise NotFound("this node isn't a member")
        image = await self.managers.call(GET_ALLOWED_IMAGE, ImageQuery(task=task_id, node=node_id))
        root, digests = await self.workers.run(self._list_published, image)
        cached_grant = _Grant(root, digests, now_s + GRANT_TTL_S)
        self._grants[node_id, task_id] = cached_grant
        return cached_grant

    def _list_published(self, image: str) -> tuple[Descriptor, frozenset[str]]:
        """Return an image's root manifest descriptor, and the digests of all its parts.

        Raises NotFound if the image has no root manifest: it was never pulled or pushed.
        """
        root = self.images.resolve_named(image).root_digest
        descriptor = self.images.root_manifests.find_descriptor(root) if root is not None else None
        if root is None or descriptor is None:
            raise NotFound(f"{image} was never published")
        return descriptor, frozenset(self.images.root_manifests.walk([root]))


def parse_tagged(image: str) -> Reference:
    """Parse an image name, adding the tag `latest` if it has neither a tag nor a digest."""
    reference = parse_reference(image)
    return reference if reference.digest or reference.tag else reference.with_tag("latest")


async def finish_pull(pull: AsyncGenerator[object, None]) -> None:
    """Run a pull to completion, discarding its progress messages."""
    async with aclosing(pull) as progress:
        async for _ in progress:
            continue


class _PeerRegistries(Struct, frozen=True):
    """The nodes to ask for an image, in the form of a resolver's registries."""

    client: PeerClient
    task_id: str
    nodes: Sequence[ImageHolder]

    async def iter_repositories(
        self,
        reference: Reference,
        credentials: Credentials,
        *,
        actions: str,
        skip_mirrors: Collection[str] = (),
    ) -> AsyncIterator[Repository]:
        """Yield each node as a repository, except those whose URL is in `skip_mirrors`."""
        for node in self.nodes:
            repository = _PeerRepository(self, node, reference.path)
            if repository.endpoint.base not in skip_mirrors:
                yield repository


class _PeerRepository(Repository):
    """One task's image on another node."""

    def __init__(self, peers: _PeerRegistries, node: ImageHolder, name: str) -> None:
        self.endpoint = RegistryEndpoint(f"https://{node.addr}", node.addr, mirror=True)
        self.name = name
        self._client = peers.client
        self._task_id = peers.task_id
        self._node = node

    @property
    def max_attempts(self) -> int:
        return 1

    def build_url(self, path: str) -> str:
        """Return the node's URL path for a manifest or blob of the task's image."""
        return f"/images/{self._task_id}/{path}"

    @asynccontextmanager
    async def request(
        self,
        method: str,
        path: str,
        *,
        headers: Mapping[str, str] | None = None,
        body: Body = None,
        expect: Collection[int] = (200,),
        scopes: Sequence[str] = (),
        retry: bool = True,
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        """GET a part of the image from the node once, ignoring `method` and `body`.

        Raises ErrorResponse for a status outside `expect`, and Unreachable.
        """
        try:
            async with self._client.request(
                self._node.addr,
                "GET",
                self.build_url(path),
                headers=headers,
                server=self._node.node,
                read_timeout_s=READ_TIMEOUT_S,
            ) as response:
                if response.status not in expect:
                    reason = error_codec.decode(await response.read()).message
                    log.debug(fields("task.image_refused", node=self._node.node, why=reason))
                    raise ErrorResponse(status=response.status, items=(), reason=reason)
                yield response
        except PeerUnreachable as error:
            url = f"{self.endpoint.base}{self.build_url(path)}"
            raise Unreachable(method=method, url=url, reason=error.message) from error
