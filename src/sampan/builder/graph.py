"""The build graph: vertices and their operations. The solver knows nothing else.

    FROM busybox        [source]
    COPY f /            [source] <- [copy] -> [context]
    COPY --from=0 a b   [copy] -> [the last vertex of stage 0]

An `Operation` is opaque to the solver: it provides a cache key and produces a result. A vertex's
first input is its parent state; the other inputs are sources that it reads.
"""

from collections.abc import Sequence
from typing import Protocol, runtime_checkable

from msgspec import Struct

from sampan.builder.cache.keys import CacheKey
from sampan.builder.progress import Emit, StepStarted
from sampan.builder.results import VertexResult
from sampan.store.image_records import LocalLayer


class Operation(Protocol):
    """One operation; used once, by one solver."""

    async def key(self, inputs: Sequence[VertexResult]) -> CacheKey | None:
        """Return the cache key for these inputs, or None if the result is never cached.

        It is called before `run`.
        """
        ...

    async def run(self, inputs: Sequence[VertexResult], emit: Emit) -> VertexResult:
        """Produce the result; clean up completely on failure or cancellation."""
        ...


class Uncached:
    """The base of operations that have no key: they only fetch or pass on what exists."""

    __slots__ = ()

    async def key(self, inputs: Sequence[VertexResult]) -> CacheKey | None:
        return None


@runtime_checkable
class LayerOp(Operation, Protocol):
    """An operation whose layer doesn't depend on the base image, so it can be reused on another."""

    async def apply_layer(self, inputs: Sequence[VertexResult], layer: LocalLayer) -> VertexResult:
        """Produce the result of `run` by reusing a layer that was built on another base image.

        It is called after `key`. Raises NotFound if the layer was removed in the meantime.
        """
        ...


class Vertex(Struct, frozen=True, eq=False):
    """An operation with its inputs, compared by identity. Without `use_cache` it always runs."""

    op: Operation
    inputs: tuple["Vertex", ...] = ()
    label: StepStarted | None = None
    shows_result: bool = True
    use_cache: bool = True
