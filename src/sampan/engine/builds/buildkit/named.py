"""Named contexts of a request, and one build's result as the input of another.

    context:NAME = docker-image://alpine:3    an image
    context:NAME = local:NAME                 a directory of the client's
    context:NAME = input:KEY                  another build's result, in the request's inputs
    context:NAME = https://..., git@...       a repository or an archive, fetched when needed

Results travel through the client as an LLB definition, which it passes on without looking inside;
ours has one source operation that names the image by its id.
"""

import asyncio
import hashlib
from collections.abc import Mapping
from pathlib import Path

from sampan.builder.git_url import parse_git_url
from sampan.builder.llb.lower import RESULT
from sampan.builder.named import Named, NamedFiles, NamedImage, NamedState
from sampan.builder.results import State
from sampan.builder.trees import Tree
from sampan.engine.builds.buildkit.context import ClientFiles, FetchedContext
from sampan.engine.builds.builds import remote_context
from sampan.engine.builds.remote import UrlDownloader
from sampan.errors import InvalidArgument, Unsupported
from sampan.lib.dataclass import dataclass, field
from sampan.lib.urlsecrets import hide_credentials
from sampan.lib.workers import Workers
from sampan.oci.digest import Digest
from sampan.store.images import ImageStore
from sampan.wire.buildkit.common import Definition, Op, OpInput, OpMetadata, SourceOp
from sampan.wire.buildkit.protobuf import decode, encode

_IMAGE, _LOCAL, _INPUT = "docker-image://", "local:", "input:"

_RESULT = f"{_IMAGE}{RESULT}"
_FAILED = f"{_IMAGE}build-result.invalid/failed@"


class UnknownInput(InvalidArgument):
    def __init__(self, name: str) -> None:
        super().__init__(f"the input {name} is not a result of this engine")


def definition_of(state: State) -> Definition | None:
    """None for an empty result."""
    if state.image is None:
        return None
    source = encode(Op(source=SourceOp(f"{_RESULT}{state.image.id}")))
    digest = f"sha256:{hashlib.sha256(source).hexdigest()}"
    ops = [source, encode(Op(inputs=[OpInput(digest)]))]
    return Definition(ops, {digest: OpMetadata()})


def failed_definition(name: str) -> Definition:
    """In a failed result's place: what uses it fails with the same words."""
    source = encode(Op(source=SourceOp(f"{_FAILED}{name}")))
    digest = f"sha256:{hashlib.sha256(source).hexdigest()}"
    return Definition([source, encode(Op(inputs=[OpInput(digest)]))], {digest: OpMetadata()})


def find_failed(definition: Definition) -> str:
    """The name of the failure that it is about; "" for none."""
    sources = [decode(Op, op).source for op in definition.ops]
    named = (one.identifier for one in sources if one is not None)
    return next((one.removeprefix(_FAILED) for one in named if one.startswith(_FAILED)), "")


def is_result(definition: Definition) -> bool:
    """Whether it is about nothing but an image that was built here."""
    sources = [decode(Op, op).source for op in definition.ops[:2]]
    named = [one for one in sources if one is not None and one.identifier.startswith(_RESULT)]
    return len(named) == 1 and len(definition.ops) == len(sources)


@dataclass(slots=True, eq=False, repr=False)
class RemoteContext:
    """See ops.source.Context. A repository or an archive, which lives as long as `files`."""

    url: str
    owner: "NamedContexts"
    files: ClientFiles
    _lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    _tree: Tree | None = None

    async def tree(self, *, whole: bool) -> Tree:
        owner = self.owner
        async with self._lock:
            if self._tree is None:
                path = await owner.downloader.context(self.url)
                tree, _ = await owner.workers.run(remote_context, path, owner.scratch, "")
                self._tree = self.files.stack.enter_context(tree)
            return self._tree


@dataclass(slots=True, kw_only=True, eq=False, repr=False)
class NamedContexts:
    """`inputs` are the results that came with the request."""

    images: ImageStore
    inputs: Mapping[str, Definition]
    downloader: UrlDownloader
    scratch: Path
    workers: Workers

    def resolve(self, named: Mapping[str, str], files: ClientFiles) -> dict[str, Named]:
        """Blocking. Raises Unsupported, UnknownInput."""
        return {name: self._meaning(name, value, files) for name, value in named.items()}

    def _meaning(self, name: str, value: str, files: ClientFiles) -> Named:
        if value.startswith(_IMAGE):
            return NamedImage(value.removeprefix(_IMAGE))
        if value.startswith(_LOCAL):
            directory = value.removeprefix(_LOCAL)
            return NamedFiles(FetchedContext(files, directory, ignore=None, only=None))
        if value.startswith(_INPUT):
            return NamedState(self.result(value.removeprefix(_INPUT)))
        if parse_git_url(value) is not None or value.startswith(("http://", "https://")):
            return NamedFiles(RemoteContext(value, self, files))
        shown = hide_credentials(value)
        raise Unsupported(f"the named context {name}={shown} is not supported by this engine")

    def result(self, key: str) -> State:
        """Blocking. Raises UnknownInput."""
        definition = self.inputs.get(key)
        for op in definition.ops if definition is not None else ():
            source = decode(Op, op).source
            if source is not None and source.identifier.startswith(_RESULT):
                digest = Digest(source.identifier.removeprefix(_RESULT))
                return State(self.images.get(digest))
        raise UnknownInput(key)
