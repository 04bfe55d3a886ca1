"""The two kinds of vertex results: an image (a state to build on) and a tree of files."""

from typing import Protocol

from msgspec import Struct

from sampan.builder.files.trees import FileTree
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import ChainId
from sampan.oci.image_config import ImageSpec
from sampan.store.image_records import Image


class VertexResult(Protocol):
    """The result of a vertex. Results with equal identities are interchangeable."""

    @property
    def identity(self) -> str:
        """Return the id that stands for this result in cache keys."""


class ImageState(Struct, frozen=True):
    """An image in the store; without one, the empty state of FROM scratch."""

    image: Image | None = None

    @property
    def identity(self) -> str:
        """Return the image's id, or "" for the empty state."""
        return self.image.id if self.image is not None else ""

    @property
    def spec(self) -> ImageSpec:
        return self.image.spec if self.image is not None else ImageSpec()

    @property
    def layers(self) -> tuple[Descriptor, ...]:
        return self.image.layers if self.image is not None else ()

    @property
    def chain_id(self) -> ChainId | None:
        return self.image.chain_id if self.image is not None else None


class FailedStepState(ImageState, frozen=True):
    """The files that a failed step left on top of `image`, for inspection only."""

    failed_chain_id: ChainId | None = None

    @property
    def chain_id(self) -> ChainId | None:
        """Return the chain id of the snapshot that the failed step left behind."""
        return self.failed_chain_id


class SourceFiles(Struct, frozen=True):
    """The build context, or here-documents of one instruction."""

    tree: FileTree

    @property
    def identity(self) -> str:
        """Return "", because source files have no image id."""
        return ""


def require_state(result: VertexResult) -> ImageState:
    """Assert that the result is an ImageState, and return it."""
    assert isinstance(result, ImageState)
    return result
