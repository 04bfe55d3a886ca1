"""LLB merge and diff operations, which reuse existing layers where the result is the same.

    merge(a, b, c)       the layers of a, then b, then c; a deletion in one of them also applies
                         to the earlier ones
    diff(lower, upper)   the changes from `lower` to `upper`: the layers that `upper` has on top
                         of `lower`, or else one layer computed by comparing both

A layer with an opaque directory is rebuilt, because on another base it would hide files that its
step never saw. For a diff, a layer is also rebuilt if it contains files rewritten without changes.
"""

from collections.abc import Sequence

from sampan.builder.cache.keys import CacheKey, make_cache_key
from sampan.builder.exporters import OwnedLayer, StepRecord, list_layers, store_stack
from sampan.builder.llb.difference import TreeDifference, has_opaque_folder
from sampan.builder.ops.tools import StepTools
from sampan.builder.progress import Emit
from sampan.builder.results import ImageState, VertexResult, require_state
from sampan.lib.structs import Collaborator
from sampan.oci.digest import ChainId, chain_ids
from sampan.oci.image_config import History


class LayerStacker(Collaborator):
    """Makes images of existing layers, for merges and differences."""

    record: StepRecord
    parts: StepTools

    async def commit(self, layers: Sequence[OwnedLayer]) -> ImageState:
        """Unpack the layers in this order, and store an image of them."""
        return await self.parts.workers.run(self._commit, layers)

    def _commit(self, layers: Sequence[OwnedLayer]) -> ImageState:
        """Lease and unpack the layers, and store an image that consists of them."""
        lease = self.parts.workspaces.lease
        for layer in layers:
            lease.add_content(layer.blob.digest)
        usage = self.parts.workspaces.unpacker.ensure_unpacked(
            [layer.diff_id for layer in layers], [layer.blob for layer in layers], lease=lease
        )
        return store_stack(self.parts.workspaces.images, layers, usage.size_bytes, self.record)

    async def apart(
        self, layers: Sequence[OwnedLayer], first: int, *, compares: bool
    ) -> list[OwnedLayer]:
        """Return the layers from index `start`, rebuilt where needed to be valid on other bases.

        With `skip_unchanged`, unchanged files are omitted. A rebuilt layer that is empty is
        dropped.
        """
        chain = chain_ids([layer.diff_id for layer in layers])
        differences = []
        for place in range(first, len(layers)):
            below = chain[place - 1] if place else None
            name = chain[place]
            upper = self.parts.workspaces.snapshots.upper(name)
            layer: OwnedLayer | None = layers[place]
            if compares or await self.parts.workers.run(has_opaque_folder, upper):
                layer = await self.compare(below, name, layers[place])
            differences += [layer] if layer is not None else []
        return differences

    async def compare(
        self, below: ChainId | None, name: ChainId | None, layer: OwnedLayer | None
    ) -> OwnedLayer | None:
        """Return a layer with the differences between two file systems, or None if there are none.

        `layer` is the upper one's only additional layer, if it has just one; it is reused if it
        equals the difference.
        """
        async with (
            self.parts.workspaces.readable_chain(below) as was,
            self.parts.workspaces.readable_chain(name) as now,
        ):
            changed = None
            if layer is not None and name is not None:
                changed = self.parts.workspaces.snapshots.upper(name)
            difference = TreeDifference(was.root, now.root, changed)
            await self.parts.workers.run(difference.find)
            if layer is not None and difference.is_whole_layer:
                return layer
            async with self.parts.workspaces.stacked(ImageState()) as work:
                await self.parts.workers.run(difference.write, work.path)
                made = await work.commit()
        if made is None:
            return None
        told = layer.told if layer is not None else History(created_by=self.record.command[0])
        return OwnedLayer(made.diff_id, made.blob, told)


class LlbMergeOp(LayerStacker):
    """The merge Operation. Its inputs are states, the lowest first."""

    async def key(self, inputs: Sequence[VertexResult]) -> CacheKey | None:
        """Compute the cache key from the identities of the merged states."""
        first, *others = inputs
        return make_cache_key("llb-merge", first.identity, *(other.identity for other in others))

    async def run(self, inputs: Sequence[VertexResult], emit: Emit) -> VertexResult:
        """Stack the layers of all input states into one image."""
        layers: list[OwnedLayer] = []
        for state in map(require_state, inputs):
            own = list_layers(state)
            layers += await self.apart(own, 0, compares=False) if layers else own
        return await self.commit(layers)


class LlbDiffOp(LayerStacker):
    """The diff Operation. Its inputs are the lower and the upper state."""

    async def key(self, inputs: Sequence[VertexResult]) -> CacheKey | None:
        """Compute the cache key from the identities of the lower and the upper state."""
        lower, upper = inputs
        return make_cache_key("llb-diff", "", lower.identity, upper.identity)

    async def run(self, inputs: Sequence[VertexResult], emit: Emit) -> VertexResult:
        """Return a state that holds only the changes from the lower to the upper input."""
        lower, upper = map(require_state, inputs)
        if lower.image is None and upper.image is not None:
            return upper
        below = list_layers(lower)
        above = list_layers(upper)
        if [layer.diff_id for layer in above[: len(below)]] == [layer.diff_id for layer in below]:
            return await self.commit(await self.apart(above, len(below), compares=True))
        made = await self.compare(lower.chain_id, upper.chain_id, None)
        return await self.commit([made] if made is not None else [])
