"""FROM: an image of the store, pulled if needed; the empty state; the build context."""

from collections.abc import Sequence
from typing import Protocol

from msgspec import field

from sampan.builder.files.trees import FileTree
from sampan.builder.graph import Uncached
from sampan.builder.progress import Emit
from sampan.builder.results import ImageState, SourceFiles, VertexResult
from sampan.errors import InvalidArgument, SampanError
from sampan.lib.structs import BaseComponent
from sampan.oci.platform import Platform
from sampan.store.image_records import Image


class BaseImages(Protocol):
    """The origin of base images."""

    async def resolve(
        self, reference: str, *, platform: Platform | None, pull: bool, emit: Emit
    ) -> Image:
        """Return an image from the store; pull it first if it is missing, or with `pull`.

        Raises InvalidReference, NotFound, or the registry's failure.
        """
        ...


class InvalidFromFlag(InvalidArgument):
    def __init__(self, value: str, reason: str) -> None:
        super().__init__(f"invalid from flag value {value}: {reason}")


class ImageSource(Uncached, BaseComponent):
    """Resolves an image; `platform=None` accepts any local platform."""

    images: BaseImages
    reference: str
    platform: Platform | None
    pull: bool
    is_from_flag: bool = False

    async def run(self, inputs: Sequence[VertexResult], emit: Emit) -> VertexResult:
        """Resolve the image, pulling it if needed, and return it as a state.

        With `is_from_flag`, a failure is raised as InvalidFromFlag.
        """
        try:
            image = await self.images.resolve(
                self.reference, platform=self.platform, pull=self.pull, emit=emit
            )
        except SampanError as error:
            if self.is_from_flag:
                raise InvalidFromFlag(self.reference, error.message) from error
            raise
        return ImageState(image)


class ExistingState(Uncached, BaseComponent):
    """Returns a state that exists already, or else the empty one of FROM scratch."""

    state: ImageState = field(default_factory=ImageState)

    async def run(self, inputs: Sequence[VertexResult], emit: Emit) -> VertexResult:
        return self.state


class BuildContext(Protocol):
    """The build context, which may have to be fetched when a step first needs it."""

    async def tree(self, *, include_all: bool) -> FileTree:
        """Return the files; `include_all` adds those that no instruction names, for ONBUILD."""
        ...


class LocalBuildContext:
    """A build context that is already available locally."""

    def __init__(self, tree: FileTree) -> None:
        self._tree = tree

    async def tree(self, *, include_all: bool) -> FileTree:
        """Return all of the context's files, regardless of `include_all`."""
        return self._tree


class ContextSource(Uncached):
    def __init__(self, context: BuildContext, *, include_all: bool) -> None:
        self._context = context
        self._include_all = include_all

    async def run(self, inputs: Sequence[VertexResult], emit: Emit) -> VertexResult:
        return SourceFiles(await self._context.tree(include_all=self._include_all))
