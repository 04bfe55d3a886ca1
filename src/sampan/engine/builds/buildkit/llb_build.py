"""LLB definitions of clients with a frontend of their own, solved like the steps of a Dockerfile.

    local://NAME    a directory of the client's        git://, https://    fetched by the engine

See builder/llb/lower.py for what there is of the language.
"""

import hashlib
from collections.abc import Callable, Mapping
from contextlib import AsyncExitStack, suppress
from pathlib import Path

import msgspec

from sampan.builder.build_spec import BuildSpec
from sampan.builder.cache_space import SPACE_ARGUMENT
from sampan.builder.directory import DirectoryTree
from sampan.builder.dockerfile.stages import Dockerfile
from sampan.builder.fetched import WrongDigest
from sampan.builder.git_url import GitUrl
from sampan.builder.given import GivenFiles
from sampan.builder.graph import Vertex
from sampan.builder.llb.lower import LlbLowering
from sampan.builder.llb.solving import solve_side_by_side
from sampan.builder.ops.source import Context
from sampan.builder.ops.states import state_of
from sampan.builder.progress import StepResult, StepStarted
from sampan.builder.results import State
from sampan.builder.trees import Tree
from sampan.engine.builds.buildkit.borrowing import borrow
from sampan.engine.builds.buildkit.build_call import BuildCall, FrontendResult
from sampan.engine.builds.buildkit.cache_exports import export_caches
from sampan.engine.builds.buildkit.client_store import cache_stores
from sampan.engine.builds.buildkit.context import ClientFiles, last_copy
from sampan.engine.builds.buildkit.failures import build_failure, build_text, definition_details
from sampan.engine.builds.buildkit.looking import address_of
from sampan.engine.builds.buildkit.options import DEFAULT_HOSTNAME
from sampan.engine.builds.buildkit.sessions import Sessions
from sampan.engine.builds.buildkit.uploads import Uploads
from sampan.engine.builds.builds import Builds
from sampan.engine.builds.cache_store import StoreOf
from sampan.engine.builds.remote import UrlDownloader
from sampan.errors import InvalidArgument, SampanError
from sampan.lib.dataclass import dataclass, replace
from sampan.lib.tarstream import Entry
from sampan.lib.workers import Workers
from sampan.oci import image_config
from sampan.oci.platform import Platform
from sampan.store.images import Image
from sampan.wire.buildkit.common import Definition, SourceOp
from sampan.wire.buildkit.llb import LlbOp
from sampan.wire.buildkit.protobuf import decode
from sampan.wire.buildkit.session import UPLOAD_URL

_IMAGE, _LOCAL = "docker-image://", "local://"
_SESSION = "local.session"
NOTHING = Dockerfile((), (), "\\")


@dataclass(slots=True, kw_only=True, eq=False, repr=False)
class LlbBuilds:
    builds: Builds
    sessions: Sessions

    async def build(self, definition: Definition, call: BuildCall) -> FrontendResult:
        """Raises CallFailed."""
        spec = BuildSpec(
            dockerfile=NOTHING,
            build_args={SPACE_ARGUMENT: call.space},
            labels={},
            host=call.host,
            entitlements=call.entitlements,
            hostname=DEFAULT_HOSTNAME,
            name=call.name,
            keep=call.keep,
        )
        failed: list[Vertex] = []
        try:
            async with (
                self.builds.scratch_directory() as scratch,
                borrow(self.sessions, call.session, scratch, policy=call.policy) as borrowed,
            ):
                workers, policy = self.builds.workers, borrowed.policy
                downloader = UrlDownloader(scratch, workers, borrowed.lent, policy)
                imports = await self.builds.caches.sources(
                    call.imports, borrowed.credentials, call.vertices.warn, self._stores(call)
                )
                builder = self.builds.builder(
                    borrowed.credentials, imports=imports, space=call.space, policy=policy
                )
                spec = replace(spec, lent=borrowed.lent)
                with self._client_files(definition, call, scratch) as files:
                    opened = builder.opened(spec, downloader=downloader, scratch=scratch)
                    async with opened as (parts, solver):
                        lowering = LlbLowering(
                            parts=parts,
                            images=builder.base_images,
                            contexts=_contexts(files, downloader, workers, call.uploads),
                        )
                        last = lowering.lower(definition)
                        result = await solve_side_by_side(solver, last, call.vertices, failed)
                        state = await workers.run(lowering.as_image, state_of(result))
                        return FrontendResult(state, steps=tuple(solver.steps), is_llb=True)
        except SampanError as error:
            call.vertices.fail(build_text(error))
            label = failed[0].label if failed else None
            details = definition_details(definition, label.digest) if label is not None else []
            raise build_failure(error, details) from error

    async def export_caches(self, result: FrontendResult, call: BuildCall) -> Mapping[str, str]:
        """Of what a client or a frontend returns. Returns what the client has to know."""
        async with (
            self.builds.scratch_directory() as scratch,
            borrow(self.sessions, call.session, scratch) as borrowed,
        ):
            return await export_caches(
                self.builds.caches,
                call,
                result.steps,
                tuple(result.platforms.values()) or (result.state,),
                credentials=borrowed.credentials,
                stores=self._stores(call),
            )

    def _stores(self, call: BuildCall) -> StoreOf:
        return cache_stores(self.sessions, call.session)

    def _client_files(self, definition: Definition, call: BuildCall, scratch: Path) -> ClientFiles:
        """Sources may name another session than the build's."""
        own = _sessions_of(definition)

        def session_of(directory: str) -> str:
            return own.get(directory, "") or call.session

        return ClientFiles(
            caller_of=lambda directory: self.sessions.get(session_of(directory)),
            copy_of=lambda directory: last_copy(
                self.builds.context_copies,
                self.sessions,
                session_of(directory),
                directory,
                call.space,
            ),
            vertices=call.vertices,
            scratch=scratch,
        )

    async def fetch_source(
        self, definition: Definition, call: BuildCall, stack: AsyncExitStack, *, is_remote: bool
    ) -> Tree | None:
        """The files of a definition that is about nothing else: those of the client or, if they may
        be `is_remote`, of a repository or a URL. `stack` holds them."""
        ops = [decode(LlbOp, data) for data in definition.ops[:2]]
        source = ops[0].source
        if len(definition.ops) > len(ops) or source is None or source.identifier.startswith(_IMAGE):
            return None
        if not is_remote and not source.identifier.startswith((_LOCAL, UPLOAD_URL)):
            return None
        scratch = await stack.enter_async_context(self.builds.scratch_directory())
        borrowed = await stack.enter_async_context(
            borrow(self.sessions, call.session, scratch, policy=call.policy)
        )
        workers = self.builds.workers
        downloader = UrlDownloader(scratch, workers, borrowed.lent, borrowed.policy)
        files = stack.enter_context(self._client_files(definition, call, scratch))
        context = _contexts(files, downloader, workers, call.uploads)(source)
        return await context.tree(whole=True)

    async def resolve_image(
        self, name: str, call: BuildCall, *, platform: Platform | None, pull: bool
    ) -> Image:
        """Pulled if need be. Raises as BaseImages.resolve."""
        emit = call.vertices.stage(0)
        emit(StepStarted(1, 1, f"load metadata for {name}", "[internal]"))
        try:
            async with (
                self.builds.scratch_directory() as scratch,
                borrow(self.sessions, call.session, scratch, policy=call.policy) as borrowed,
            ):
                builder = self.builds.builder(
                    borrowed.credentials, space=call.space, policy=borrowed.policy
                )
                image = await builder.base_images.resolve(
                    name, platform=platform, pull=pull, emit=emit
                )
        except SampanError as error:
            emit.fail(error.message)
            raise
        emit(StepResult(image.id))
        return image

    def configure(self, state: State, config: bytes) -> State:
        """The same files with the configuration that the client has made. Blocks."""
        image = state.image
        if image is None:
            raise InvalidArgument("an empty image has no configuration")
        spec = image_config.decode(config)
        whole = msgspec.structs.replace(
            spec,
            os=spec.os or image.spec.os,
            architecture=spec.architecture or image.spec.architecture,
            rootfs=image.spec.rootfs,
            history=image.spec.history,
        )
        return State(
            self.builds.images.add(
                image_config.encode(whole),
                image.layers,
                size_bytes=image.size_bytes,
                parent=image.id,
                built_here=True,
            )
        )


def _sessions_of(definition: Definition) -> dict[str, str]:
    """By directory."""
    sources = (decode(LlbOp, data).source for data in definition.ops)
    return {
        source.identifier.removeprefix(_LOCAL): source.attrs.get(_SESSION, "")
        for source in sources
        if source is not None and source.identifier.startswith(_LOCAL)
    }


def _contexts(
    files: ClientFiles, downloader: UrlDownloader, workers: Workers, uploads: Uploads | None
) -> Callable[[SourceOp], Context]:
    def find(source: SourceOp) -> Context:
        if source.identifier.startswith(_LOCAL):
            return _Local(files, source)
        return _Remote(address_of(source), source, downloader, workers, uploads)

    return find


def _digest(path: Path) -> str:
    with path.open("rb") as source:
        return hashlib.file_digest(source, "sha256").hexdigest()


class _Local:
    """See ops.source.Context."""

    def __init__(self, files: ClientFiles, source: SourceOp) -> None:
        self._files = files
        self._source = source

    async def tree(self, *, whole: bool) -> Tree:
        name = self._source.identifier.removeprefix(_LOCAL)
        return await self._files.directory(
            f"[internal] load {name}",
            name,
            only=self._listed("local.followpaths"),
            without=self._listed("local.excludepatterns"),
            within=self._listed("local.includepattern"),
        )

    def _listed(self, attribute: str) -> list[str]:
        text = self._source.attrs.get(attribute, "")
        try:
            return msgspec.json.decode(text, type=list[str] | None) or [] if text else []
        except msgspec.MsgspecError as error:
            raise InvalidArgument(f"invalid {attribute}: {error}") from error


class _Remote:
    """The same of a repository, or of one file."""

    def __init__(
        self,
        address: GitUrl | str,
        source: SourceOp,
        downloader: UrlDownloader,
        workers: Workers,
        uploads: Uploads | None,
    ) -> None:
        self._uploads = uploads
        self._workers = workers
        self._address = address
        self._attributes = source.attrs
        self._downloader = downloader

    async def tree(self, *, whole: bool) -> Tree:
        if isinstance(self._address, GitUrl):
            keep = self._attributes.get("git.keepgitdir") == "true"
            checksum = self._attributes.get("git.checksum", "")
            path = await self._downloader.clone(self._address, keep_git_dir=keep, checksum=checksum)
            return DirectoryTree(path)
        if self._address.startswith(UPLOAD_URL) and self._uploads is not None:
            path = await self._uploads.take(self._address)
            size_bytes = (await self._workers.run(path.stat)).st_size
            return self._file(path, size_bytes=size_bytes, mtime_ns=0)
        found = await self._downloader.download(self._address)
        wanted = self._attributes.get("http.checksum", "")
        if wanted:
            digest = f"sha256:{await self._workers.run(_digest, found.path)}"
            if digest != wanted:
                raise WrongDigest(self._address, expected=wanted, found=digest)
        return self._file(
            found.path, name=found.name, size_bytes=found.size_bytes, mtime_ns=found.mtime_ns
        )

    def _file(self, path: Path, *, name: str = "download", size_bytes: int, mtime_ns: int) -> Tree:
        name = Path(self._attributes.get("http.filename", "") or name).name
        mode = 0o600
        with suppress(ValueError):
            mode = int(self._attributes.get("http.perm", "") or "0600", 8)
        files = GivenFiles()
        files.add(Entry(name=name, mode=mode, size_bytes=size_bytes, mtime_ns=mtime_ns), path)
        return files
