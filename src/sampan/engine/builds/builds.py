"""POST /build, and the stores that builds of both protocols share.

The body is read to its end before the response starts, into the build's scratch directory

    <data root>/tmp/build-<id>/      context spool, downloads, mount points of steps

which is removed when the build ends; `remove_leftovers` removes leftovers from a daemon crash. Tags
are applied only after the whole build has succeeded.
"""

import shutil
import tempfile
from collections.abc import AsyncIterator, Sequence
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path

from sampan.builder.build import Builder
from sampan.builder.build_spec import BuildSpec
from sampan.builder.cache.imports import CacheWithImports, ImportedCache
from sampan.builder.cache.mounts import CacheMounts
from sampan.builder.cache.namespace import NamespacedCache, get_cache_namespace
from sampan.builder.cache.records import BuildCache, CacheFrom, StepCache
from sampan.builder.dockerfile.ignore import IgnoreRules
from sampan.builder.dockerfile.stages import Dockerfile, parse_dockerfile
from sampan.builder.executor import StepExecutor
from sampan.builder.files.context import (
    ContextFileMissing,
    ContextTree,
    make_single_file,
    read_context,
    read_directory,
    read_ignore_rules,
)
from sampan.builder.files.context_copies import ContextCopies
from sampan.builder.files.directory import DirectoryTree
from sampan.builder.lower.scope import list_unused_arguments
from sampan.builder.ops.source import LocalBuildContext
from sampan.builder.results import ImageState
from sampan.builder.workspace import Workspaces
from sampan.engine.builds.bases import BaseImageResolver, CredentialSource, RequestCredentials
from sampan.engine.builds.caches import INLINE, BuildCaches, CacheOption
from sampan.engine.builds.classic_stream import Message, make_stream_message
from sampan.engine.builds.messages import ClassicProgress, stream_build
from sampan.engine.builds.remote import UrlDownloader
from sampan.engine.builds.request import (
    DEFAULT_DOCKERFILE,
    KEEP_GIT_ARGUMENT,
    BuildRequest,
    is_true,
)
from sampan.engine.builds.source_policy import SourcePolicy
from sampan.engine.images.events import ImageEvents
from sampan.engine.images.remote.pull import Puller
from sampan.engine.images.tag import Tagger
from sampan.errors import InvalidArgument
from sampan.lib.concurrency.cleanup import run_shielded
from sampan.lib.concurrency.thread_streams import BlockingSource, stream_to_thread
from sampan.lib.ids import random_id, shorten_id
from sampan.lib.tar.reader import CorruptTar
from sampan.linux import mounts
from sampan.oci.digest import Digest
from sampan.store.images import Image
from sampan.store.storage import StoreUser

_SCRATCH_PREFIX = "build-"
_STEP_SNAPSHOT_PREFIX = "build-"
FAILED_STEP_LAYER_PREFIX = "left-"  # layers committed from the snapshots of failed steps


class EmptyDockerfile(InvalidArgument):
    def __init__(self, name: str) -> None:
        super().__init__(f"the Dockerfile ({name}) cannot be empty")


class Builds(StoreUser, kw_only=True):
    """The builder of one daemon. `scratch` is a directory on the store's disk."""

    cache: BuildCache
    puller: Puller
    executor: StepExecutor
    cache_mounts: CacheMounts
    context_copies: ContextCopies
    tagger: Tagger
    events: ImageEvents
    caches: BuildCaches
    scratch: Path

    def build(self, request: BuildRequest, body: AsyncIterator[bytes]) -> AsyncIterator[Message]:
        """Run a classic build and yield its progress objects.

        An invalid request, context or Dockerfile raises before the first object. The body is read
        to its end before that: clients deadlock otherwise.
        """

        async def work(messages: ClassicProgress) -> None:
            await self._build(request, body, messages)

        return stream_build(work, quiet=request.quiet)

    async def keep_result(self, image: Digest) -> None:
        """Mark an unnamed image as user-owned, so that a cache prune retains it."""
        await self.cache.mark_result(image)

    def publish_created(self, image: Image) -> None:
        """Publish the event that a build has created this image."""
        self.events.publish_named("create", image, image.id)

    def remove_leftovers(self) -> None:
        """Remove the mounts, directories and snapshots of a dead daemon's builds.

        Blocks. Also creates the scratch directory.
        """
        self.scratch.mkdir(parents=True, exist_ok=True, mode=0o700)
        mounts.unmount_below(self.scratch)
        for path in self.scratch.glob(f"{_SCRATCH_PREFIX}*"):
            shutil.rmtree(path, ignore_errors=True)
        for snapshot in reversed(list(self.snapshots.walk())):  # children before parents
            if snapshot.key.startswith(
                FAILED_STEP_LAYER_PREFIX if snapshot.committed else _STEP_SNAPSHOT_PREFIX
            ):
                self.snapshots.remove(snapshot.key)

    async def _build(
        self, request: BuildRequest, body: AsyncIterator[bytes], messages: ClassicProgress
    ) -> None:
        """Run a classic build from the context in `body` or a URL, and tag the image.

        Reports to `messages`, and always removes its scratch directory. A build with a private
        cache namespace imports no caches.
        """
        scratch = self.scratch / f"{_SCRATCH_PREFIX}{random_id()[:12]}"
        downloader = UrlDownloader(scratch, self.workers)
        async with self._remove_on_exit(scratch):
            with ExitStack() as stack:
                dockerfile, visible, rules = await self._read_context(
                    request, body, scratch, downloader, stack
                )
                dockerfile.resolve_target(request.target)
                spec = BuildSpec(
                    dockerfile=dockerfile,
                    target=request.target,
                    build_args=request.build_args,
                    labels=request.labels,
                    use_cache=request.use_cache,
                    pull=request.pull,
                    squash=request.squash,
                    excluded=rules.lint_predicate,
                    name=request.tags[0].name if request.tags else "",
                    filename=request.dockerfile,
                    platform=request.platform,
                    host=request.host,
                )
                credentials = RequestCredentials(request.credentials)
                namespace = get_cache_namespace(request.build_args)
                # An image's inline cache could refer to other users' layers, so a build with a
                # private cache namespace imports none.
                cache_refs = () if namespace else request.cache_from
                imports = await self.caches.import_caches(
                    [CacheOption(INLINE, {"ref": name}) for name in cache_refs],
                    credentials,
                    lambda text: messages.put(make_stream_message(f"{text}\n")),
                )
                builder = self.make_builder(
                    credentials,
                    cache_from=request.cache_from,
                    imports=imports,
                    namespace=namespace,
                )
                state = await builder.build(
                    spec,
                    LocalBuildContext(visible),
                    downloader=downloader,
                    scratch=scratch,
                    emit=messages,
                )
        assert state.image is not None
        unused = list_unused_arguments(dockerfile, request.build_args)
        await self._finish(request, state.image, unused, messages)

    async def _finish(
        self,
        request: BuildRequest,
        image: Image,
        unused: list[str],
        messages: ClassicProgress,
    ) -> None:
        """Tag the built image, publish its create event, and write the final messages.

        These warn about `unused` build arguments; a quiet build prints only the image's id. An
        untagged image is marked as user-owned, so that a cache prune retains it.
        """
        identifier = image.id
        if request.quiet:
            messages.put(make_stream_message(f"{identifier}\n"))
        else:
            if unused:
                names = " ".join(unused)
                messages.put(
                    make_stream_message(
                        f"[Warning] One or more build-args [{names}] were not consumed\n"
                    )
                )
            messages.put(make_stream_message(f"Successfully built {shorten_id(identifier)}\n"))
        if not request.tags:
            await self.keep_result(identifier)
        self.publish_created(image)
        for reference in request.tags:
            await self.tagger.apply_tag(image, reference)
            if not request.quiet:
                messages.put(make_stream_message(f"Successfully tagged {reference.familiar}\n"))

    def make_builder(
        self,
        credentials: CredentialSource,
        *,
        cache_from: Sequence[str] = (),
        imports: Sequence[ImportedCache] = (),
        namespace: str = "",
        base_images: dict[str, Image] | None = None,
        policy: SourcePolicy | None = None,
    ) -> Builder:
        """Return a builder for one build.

        `cache_from` restricts the cache to the steps of these images, `imports` adds imported
        caches, and `namespace` selects a private cache namespace, overriding `cache_from`. The
        builder checks base images against `policy` and adds them to `base_images`.
        """
        bases = BaseImageResolver(
            images=self.images,
            puller=self.puller,
            workers=self.workers,
            credentials=credentials,
            verify_layers=bool(namespace),
            resolved={} if base_images is None else base_images,
            policy=policy,
        )
        cache: StepCache = self.cache
        if namespace:
            cache = NamespacedCache(self.cache, namespace)
        elif cache_from:
            cache = CacheFrom(**self.stores, cache=self.cache, names=cache_from)
        if imports:
            cache = CacheWithImports(**self.stores, cache=cache, imports=imports)
        return Builder(
            **self.stores,
            cache=cache,
            base_images=bases,
            executor=self.executor,
            cache_mounts=self.cache_mounts,
        )

    @asynccontextmanager
    async def mount_readonly(self, state: ImageState) -> AsyncIterator[DirectoryTree]:
        """Mount the file system of a built image read-only."""
        async with self.scratch_directory() as scratch:
            with self.leases.hold() as lease:
                workspaces = Workspaces(**self.stores, lease=lease, scratch=scratch)
                async with workspaces.readable(state) as tree:
                    yield tree

    @asynccontextmanager
    async def scratch_directory(self) -> AsyncIterator[Path]:
        """Yield a new temporary directory, and remove it on exit."""
        path = Path(
            await self.workers.run(tempfile.mkdtemp, prefix=_SCRATCH_PREFIX, dir=self.scratch)
        )
        async with self._remove_on_exit(path):
            yield path

    @asynccontextmanager
    async def _remove_on_exit(self, path: Path) -> AsyncIterator[None]:
        """Remove the directory on exit from the context, even after cancellation."""
        try:
            yield
        finally:
            await run_shielded(
                lambda: self.workers.run(_remove_scratch, path), what="build scratch"
            )

    async def _read_context(
        self,
        request: BuildRequest,
        body: AsyncIterator[bytes],
        scratch: Path,
        downloader: UrlDownloader,
        stack: ExitStack,
    ) -> tuple[Dockerfile, ContextTree, IgnoreRules]:
        """Create `scratch` and read the context from the body or a URL; `stack` closes it.

        Returns the parsed Dockerfile, the context without ignored files, and the ignore rules.
        """

        def read_body(source: BlockingSource) -> tuple[Dockerfile, ContextTree, IgnoreRules]:
            scratch.mkdir(0o700)
            return _load_dockerfile(
                stack.enter_context(read_context(source, scratch)), request.dockerfile
            )

        if not request.remote:
            return await stream_to_thread(body, read_body)
        async for _ in body:
            pass
        await self.workers.run(scratch.mkdir, 0o700)
        keep_git_dir = is_true(request.build_args.get(KEEP_GIT_ARGUMENT))
        path = await downloader.fetch_context(request.remote, keep_git_dir=keep_git_dir)
        tree, name = await self.workers.run(read_remote_context, path, scratch, request.dockerfile)
        return await self.workers.run(_load_dockerfile, stack.enter_context(tree), name)


def _remove_scratch(scratch: Path) -> None:
    """Remove a scratch directory and its content, if it exists."""
    try:
        scratch.rmdir()
    except OSError:
        if scratch.exists():
            shutil.rmtree(scratch)


def read_remote_context(path: Path, scratch: Path, dockerfile: str) -> tuple[ContextTree, str]:
    """Read a fetched directory or tar as a context; any other file counts as a Dockerfile.

    Also return the Dockerfile's name in the context.
    """
    if path.is_dir():
        return read_directory(path, scratch), dockerfile
    with path.open("rb") as source:
        try:
            return read_context(source, scratch), dockerfile
        except CorruptTar:
            source.seek(0)
            name = DEFAULT_DOCKERFILE
            return make_single_file(source.read(), name, scratch), name


def _load_dockerfile(
    context: ContextTree, name: str
) -> tuple[Dockerfile, ContextTree, IgnoreRules]:
    """Return the parsed Dockerfile, the context without ignored files, and the ignore rules.

    The default name falls back to `dockerfile`. Raises ContextFileMissing, EmptyDockerfile or a
    parse error.
    """
    filename = name or DEFAULT_DOCKERFILE
    try:
        text = context.read_text(filename)
    except ContextFileMissing:
        if name not in {"", DEFAULT_DOCKERFILE}:
            raise
        filename = DEFAULT_DOCKERFILE.lower()
        text = _read_lower_case(context, filename)
    if not text:
        raise EmptyDockerfile(filename)
    rules = read_ignore_rules(context, filename)
    visible = context.without(rules.is_excluded) if rules else context
    return parse_dockerfile(text), visible, rules


def _read_lower_case(context: ContextTree, name: str) -> str:
    """Read the lower-case fallback of the Dockerfile; an error names the usual file."""
    try:
        return context.read_text(name)
    except ContextFileMissing:
        raise ContextFileMissing(DEFAULT_DOCKERFILE) from None
