"""Solves the LLB definitions of clients and frontends, like the steps of a Dockerfile.

    local://NAME    a directory on the client        git://, https://    fetched by the engine

See builder/llb/lower.py for the supported LLB operations.
"""

from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from sampan.builder.exporters import store_child
from sampan.builder.files.directory import DirectoryTree
from sampan.builder.files.remote_sources import DownloadedFile, DownloadMismatch, digest_file
from sampan.builder.files.trees import FileTree
from sampan.builder.files.virtual_trees import FlatTree
from sampan.builder.git_url import GitUrl, check_git_url
from sampan.builder.graph import Vertex
from sampan.builder.llb.lower import LlbLowering
from sampan.builder.ops.source import BuildContext
from sampan.builder.results import ImageState, require_state
from sampan.builder.solver import solve_concurrently
from sampan.engine.builds.buildkit.build_call import BuildCall, FrontendResult
from sampan.engine.builds.buildkit.failures import format_failure, list_source_details, make_failure
from sampan.engine.builds.buildkit.jobs import BuildJob, BuildJobs
from sampan.engine.builds.buildkit.running import RunningBuild
from sampan.engine.builds.buildkit.session.client_files import ClientFiles
from sampan.engine.builds.buildkit.session.filesync import PathSelection
from sampan.errors import InvalidArgument, SampanError, Unsupported
from sampan.lib.tar.reader import TarEntry
from sampan.oci import image_config
from sampan.store.images import ImageStore
from sampan.wire.buildkit.common import Definition, SourceOp
from sampan.wire.buildkit.llb import LlbOp
from sampan.wire.buildkit.protobuf import decode
from sampan.wire.buildkit.session import UPLOAD_URL

_IMAGE_SCHEME = "docker-image://"
_LOCAL_SCHEME = "local://"
_GIT_SCHEME = "git://"
_SESSION_ATTRIBUTE = "local.session"


async def solve_definition(
    jobs: BuildJobs, definition: Definition, call: BuildCall
) -> FrontendResult:
    """Run the operations of a definition, and return its result as an image.

    On an error, fails the progress vertices and raises CallFailed with the failed operation's
    source lines.
    """
    failed: list[Vertex] = []
    try:
        async with jobs.open(call) as job:
            contexts = partial(_make_context, _make_files(job, definition))
            tools, solver = await job.open_steps(call.host, await job.import_caches(call.imports))
            images = job.make_builder().base_images
            lowering = LlbLowering(tools=tools, images=images, contexts=contexts)
            root_vertex = lowering.lower(definition)
            result = await solve_concurrently(solver, root_vertex, call.vertices, failed)
            state = await tools.workers.run(lowering.ensure_image, require_state(result))
            return FrontendResult(state, steps=tuple(solver.steps), is_llb=True)
    except SampanError as error:
        call.vertices.fail(format_failure(error))
        label = failed[0].label if failed else None
        details = list_source_details(definition, label.digest) if label is not None else []
        raise make_failure(error, details) from error


async def fetch_source(
    jobs: BuildJobs, definition: Definition, build: RunningBuild
) -> FileTree | None:
    """Fetch the files of a definition that is a single non-image source; otherwise return None.

    The files are retained until the build ends. For a client's request, a remote archive is
    unpacked and the source policy is skipped, because buildx loads the policy itself this way.
    """
    ops = [decode(LlbOp, data) for data in definition.ops[:2]]
    source = ops[0].source
    call = build.make_call({})
    if len(definition.ops) > len(ops) or source is None:
        return None
    if source.identifier.startswith(_IMAGE_SCHEME):
        return None
    if build.is_frontend or source.identifier.startswith((_LOCAL_SCHEME, UPLOAD_URL)):
        job = await build.stack.enter_async_context(jobs.open(call))
        return await _make_context(_make_files(job, definition), source).tree(include_all=True)
    address = _parse_address(source)
    job = await build.stack.enter_async_context(jobs.open(replace(call, policy="")))
    if isinstance(address, GitUrl):
        path = await job.downloader.clone(address, keep_git_dir=False, checksum="")
    else:
        path = await job.downloader.fetch_context(address)
    return (await job.open_context(path))[0]


def apply_image_config(images: ImageStore, state: ImageState, config: bytes) -> ImageState:
    """Store an image with the files of `state` and the client's configuration.

    Blocks. Keeps the state's history, and its platform if the configuration has none. Raises
    InvalidArgument for an empty state.
    """
    image = state.image
    if image is None:
        raise InvalidArgument("an empty image has no configuration")
    spec = image_config.decode(config)
    merged = msgspec.structs.replace(
        spec,
        os=spec.os or image.spec.os,
        architecture=spec.architecture or image.spec.architecture,
        rootfs=image.spec.rootfs,
        history=image.spec.history,
    )
    return store_child(images, state, image_config.encode(merged))


def _make_files(job: BuildJob, definition: Definition) -> ClientFiles:
    """Return the client's files; a source may name another session than the build's."""
    sources = (decode(LlbOp, data).source for data in definition.ops)
    sessions = {
        source.identifier.removeprefix(_LOCAL_SCHEME): source.attrs.get(_SESSION_ATTRIBUTE, "")
        for source in sources
        if source is not None and source.identifier.startswith(_LOCAL_SCHEME)
    }
    return ClientFiles(job, sessions)


def _parse_address(source: SourceOp) -> GitUrl | str:
    """Return the repository or the URL of a source. Raises Unsupported, BadGitSource."""
    if source.identifier.startswith(("http://", "https://")):
        return source.identifier
    if not source.identifier.startswith(_GIT_SCHEME):
        raise Unsupported("this LLB source is not supported")
    bare, _, fragment = source.identifier.partition("#")
    remote = source.attrs.get("git.fullurl", "") or f"https://{bare.removeprefix(_GIT_SCHEME)}"
    ref, _, subdir = fragment.partition(":")
    return check_git_url(GitUrl(remote, ref, subdir))


def _make_context(files: ClientFiles, source: SourceOp) -> BuildContext:
    """Return an LLB source as a build context: a client's directory, or a remote address.

    Fetches nothing yet. Raises as `_parse_address` does.
    """
    if source.identifier.startswith(_LOCAL_SCHEME):
        return _LocalSource(files, source)
    return _RemoteSource(_parse_address(source), source.attrs, files.job)


class _LocalSource(Struct, frozen=True):
    """A client's directory as a build context. See ops.source.BuildContext."""

    files: ClientFiles
    source: SourceOp

    async def tree(self, *, include_all: bool) -> FileTree:
        """Fetch the client's directory, narrowed by the LLB source's patterns."""
        name = self.source.identifier.removeprefix(_LOCAL_SCHEME)
        lists = ("local.followpaths", "local.excludepatterns", "local.includepattern")
        selection = PathSelection(*map(self._parse_list, lists))
        return await self.files.fetch_directory(f"[internal] load {name}", name, selection)

    def _parse_list(self, attribute: str) -> list[str]:
        """Decode a source attribute as a JSON list of strings; empty if it is absent.

        Raises InvalidArgument.
        """
        text = self.source.attrs.get(attribute, "")
        try:
            return msgspec.json.decode(text, type=list[str] | None) or [] if text else []
        except msgspec.MsgspecError as error:
            raise InvalidArgument(f"invalid {attribute}: {error}") from error


class _RemoteSource(Struct, frozen=True):
    """See ops.source.BuildContext. A repository, or one downloaded or uploaded file."""

    address: GitUrl | str
    attributes: Mapping[str, str]
    job: BuildJob

    async def tree(self, *, include_all: bool) -> FileTree:
        """Clone, download or receive the source, and return its files; ignores `include_all`.

        Raises DownloadMismatch if a download doesn't match `http.checksum`.
        """
        address = self.address
        job = self.job
        if isinstance(address, GitUrl):
            keep_git_dir = self.attributes.get("git.keepgitdir") == "true"
            checksum = self.attributes.get("git.checksum", "")
            path = await job.downloader.clone(address, keep_git_dir=keep_git_dir, checksum=checksum)
            return DirectoryTree(path)
        if address.startswith(UPLOAD_URL) and job.call.uploads is not None:
            path = await job.call.uploads.fetch(address)
            size_bytes = (await job.builds.workers.run(path.stat)).st_size
            return self._make_tree(DownloadedFile(path, "download", size_bytes, 0))
        download = await job.downloader.download(address)
        if expected := self.attributes.get("http.checksum", ""):
            digest = await job.builds.workers.run(digest_file, download.path)
            if digest != expected:
                raise DownloadMismatch(address, expected=expected, actual=digest)
        return self._make_tree(download)

    def _make_tree(self, file: DownloadedFile) -> FileTree:
        """Return a tree of this one file; attributes may set its name and mode (default 0600)."""
        name = Path(self.attributes.get("http.filename", "") or file.name).name
        mode = 0o600
        with suppress(ValueError):
            mode = int(self.attributes.get("http.perm", "") or "0600", 8)
        entry = TarEntry(name=name, mode=mode, size_bytes=file.size_bytes, mtime_ns=file.mtime_ns)
        return FlatTree([(entry, file.path)])
