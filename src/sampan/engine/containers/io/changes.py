"""A container's changes to its files: `diff`, `export` and `commit`.

The mount points that a runtime created in the writable layer (runtime.placeholders) are left out,
so an image created by `commit` has the user's changes and nothing else.
"""

from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import AsyncExitStack, contextmanager, suppress
from typing import Protocol

from msgspec import Struct

from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.engine.containers.run.rootfs import RootFilesystems
from sampan.engine.containers.spec.user_namespace import NO_REMAPPING, Remapping
from sampan.errors import Conflict, SampanError, Unsupported
from sampan.lib.concurrency.thread_streams import DirectSink, stream_from_thread
from sampan.oci.digest import Digest
from sampan.runtime.placeholders import find_placeholders
from sampan.store.trees.diff import list_changes, write_tree
from sampan.wire.archive import FilesystemChange
from sampan.wire.containers import ContainerConfig


class CommitRequest(Struct, frozen=True, kw_only=True):
    """Options of `commit`. `changes` are Dockerfile instructions.

    Unset fields of `config` are taken from the container.
    """

    container: str
    repo: str = ""
    tag: str = ""
    comment: str = ""
    author: str = ""
    pause: bool = True
    changes: Sequence[str] = ()
    config: ContainerConfig | None = None


class ImageFromContainer(Protocol):
    """Creates the image (engine.images.commit); called while nothing writes to the container."""

    async def commit(self, container: Container, request: CommitRequest) -> Digest: ...


class Changes(ContainerOperation, kw_only=True):
    rootfs: RootFilesystems
    images: ImageFromContainer
    remapping: Remapping = NO_REMAPPING

    async def list(self, name_or_id: str) -> Sequence[FilesystemChange]:
        """Return the added, changed and deleted paths, sorted.

        Raises NoSuchContainer, also if the container is removed meanwhile.
        """
        container = self.registry.get(name_or_id)
        with self._raise_if_removed(container):
            return await self.workers.run(self._list, container)

    @contextmanager
    def _raise_if_removed(self, container: Container) -> Iterator[None]:
        """Raise NoSuchContainer after the block if the container was removed meanwhile."""
        try:
            yield
        except (OSError, SampanError):
            self.registry.get(container.id)
            raise
        self.registry.get(container.id)

    def _list(self, container: Container) -> Sequence[FilesystemChange]:
        """List the container's added, changed or deleted files, without runtime placeholders."""
        snapshots = self.rootfs.snapshots
        upper = snapshots.get_upper_dir(container.id)
        lowers = snapshots.list_lower_dirs(container.id)
        placeholders = find_placeholders(upper, lowers)
        return [
            FilesystemChange(Path=change.path, Kind=int(change.kind))
            for change in list_changes(upper, lowers)
            if change.path.lstrip("/") not in placeholders
        ]

    def export(self, name_or_id: str, sink: DirectSink | None = None) -> AsyncIterator[bytes]:
        """Return the root file system as a tar stream, which publishes `export` when complete.

        Raises NoSuchContainer at once.
        """
        return self._export(self.registry.get(name_or_id), sink)

    async def _export(self, container: Container, sink: DirectSink | None) -> AsyncIterator[bytes]:
        """Yield the container's file system as a tar stream, then publish "export".

        Raises NoSuchContainer if the container is removed meanwhile.
        """
        with self._raise_if_removed(container):
            ids = self.remapping.get_id_map(container)
            async with self.rootfs.mounted(container.id) as root:
                tree = stream_from_thread(lambda out: write_tree(root, out, ids=ids), sink)
                async for chunk in tree:
                    yield chunk
        self.publish(container, "export")

    async def commit(self, request: CommitRequest) -> Digest:
        """Create an image from the container's files, publish `commit`, and return the image id.

        With `pause`, a running container is frozen during the commit, if the engine can pause.
        Raises NoSuchContainer, Conflict (being removed) and InvalidArgument (bad reference or
        instruction).
        """
        container = self.registry.get(request.container)
        if container.state.removing or container.state.dead:
            raise Conflict(
                f"You cannot commit container {container.id} which is {container.state.status}"
            )
        async with AsyncExitStack() as stack:
            if request.pause and container.state.pid:
                with suppress(Unsupported):  # this engine has no cgroups
                    await stack.enter_async_context(self.claims.freeze_writers((), [container.id]))
            try:
                image_id = await self.images.commit(container, request)
            except SampanError:
                self.registry.get(container.id)
                raise
        self.publish(
            container,
            "commit",
            comment=request.comment,
            imageID=image_id,
            imageRef=f"{request.repo}:{request.tag or 'latest'}" if request.repo else "",
        )
        return image_id
