"""Named contexts of a request, and one build's result as the input of another.

    context:NAME = docker-image://alpine:3    an image
    context:NAME = local:NAME                 a directory on the client
    context:NAME = input:KEY                  another build's result, in the request's inputs
    context:NAME = https://..., git@...       a repository or an archive, fetched when needed

The client forwards a result as an opaque LLB definition. This engine's definition has a single
source operation that refers to the image by id.
"""

import asyncio
from collections.abc import Mapping

from msgspec import field

from sampan.builder.files.trees import FileTree
from sampan.builder.git_url import parse_git_url
from sampan.builder.llb.lower import RESULT_IMAGE_PREFIX
from sampan.builder.named_contexts import ContextFiles, ContextImage, ContextState, NamedContext
from sampan.builder.results import ImageState
from sampan.engine.builds.buildkit.jobs import BuildJob
from sampan.engine.builds.buildkit.session.client_files import ClientFiles, FetchedContext
from sampan.errors import InvalidArgument, Unsupported
from sampan.lib.structs import BaseComponent
from sampan.lib.web.url_secrets import redact_credentials
from sampan.oci.digest import Digest, sha256_of
from sampan.wire.buildkit.common import Definition, Op, OpInput, OpMetadata, SourceOp
from sampan.wire.buildkit.protobuf import decode, encode

_IMAGE_SCHEME = "docker-image://"
_LOCAL_PREFIX = "local:"
_INPUT_PREFIX = "input:"

_RESULT_PREFIX = f"{_IMAGE_SCHEME}{RESULT_IMAGE_PREFIX}"
_FAILED_PREFIX = f"{_IMAGE_SCHEME}build-result.invalid/failed@"


def define_state(state: ImageState) -> Definition | None:
    """Return a definition that names a result by its image's id; None for the empty state."""
    return None if state.image is None else _define_source(f"{_RESULT_PREFIX}{state.image.id}")


def define_failure(name: str) -> Definition:
    """Return a definition that stands for the deferred failure `name`."""
    return _define_source(f"{_FAILED_PREFIX}{name}")


def _define_source(identifier: str) -> Definition:
    """Build an LLB definition that consists of the one source `identifier`."""
    source = encode(Op(source=SourceOp(identifier)))
    digest = sha256_of(source)
    return Definition([source, encode(Op(inputs=[OpInput(digest)]))], {digest: OpMetadata()})


def find_failure_name(definition: Definition) -> str:
    """Return the name of the failure that a definition stands for, or ""."""
    sources = [decode(Op, op).source for op in definition.ops]
    identifiers = (source.identifier for source in sources if source is not None)
    return next(
        (key.removeprefix(_FAILED_PREFIX) for key in identifiers if key.startswith(_FAILED_PREFIX)),
        "",
    )


def is_result(definition: Definition) -> bool:
    """Return whether the definition only names an image that was built here."""
    sources = [decode(Op, op).source for op in definition.ops[:2]]
    results = [
        source
        for source in sources
        if source is not None and source.identifier.startswith(_RESULT_PREFIX)
    ]
    return len(results) == 1 and len(definition.ops) == len(sources)


class RemoteContext(BaseComponent):
    """See ops.source.BuildContext. A repository or an archive, which lives as long as the job."""

    url: str
    job: BuildJob
    _lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    _tree: FileTree | None = None

    async def tree(self, *, include_all: bool) -> FileTree:
        """Fetch the context from its URL, only once, and return its files."""
        async with self._lock:
            if self._tree is None:
                self._tree, _ = await self.job.open_context(
                    await self.job.downloader.fetch_context(self.url)
                )
            return self._tree


def resolve_named_contexts(
    attributes: Mapping[str, str], files: ClientFiles
) -> dict[str, NamedContext]:
    """Resolve each `context:NAME` attribute, without fetching any files.

    Blocks. Raises Unsupported for an unknown scheme, and InvalidArgument for an unknown input.
    """
    contexts: dict[str, NamedContext] = {}
    for name, value in attributes.items():
        if value.startswith(_IMAGE_SCHEME):
            contexts[name] = ContextImage(value.removeprefix(_IMAGE_SCHEME))
        elif value.startswith(_LOCAL_PREFIX):
            contexts[name] = ContextFiles(FetchedContext(files, value.removeprefix(_LOCAL_PREFIX)))
        elif value.startswith(_INPUT_PREFIX):
            contexts[name] = ContextState(get_input(files.job, value.removeprefix(_INPUT_PREFIX)))
        elif parse_git_url(value) is not None or value.startswith(("http://", "https://")):
            contexts[name] = ContextFiles(RemoteContext(value, files.job))
        else:
            redacted = redact_credentials(value)
            raise Unsupported(
                f"the named context {name}={redacted} is not supported by this engine"
            )
    return contexts


def get_input(job: BuildJob, key: str) -> ImageState:
    """Return another build's result, from the request. Blocks. Raises InvalidArgument."""
    for op in job.call.inputs.get(key, Definition()).ops:
        source = decode(Op, op).source
        if source is not None and source.identifier.startswith(_RESULT_PREFIX):
            return ImageState(
                job.builds.images.get(Digest(source.identifier.removeprefix(_RESULT_PREFIX)))
            )
    raise InvalidArgument(f"the input {key} is not a result of this engine")
