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
from sampan.builder.exporters import ImageLayer, StepRecord, list_layers, store_stack
from sampan.builder.llb.difference import TreeDifference, has_opaque_directory
from sampan.builder.ops.tools import StepTools
from sampan.builder.progress import Emit
from sampan.builder.results import ImageState, VertexResult, require_state
from sampan.lib.structs import BaseComponent
from sampan.oci.digest import ChainId, compute_chain_ids
from sampan.oci.image_config import History


class LayerStacker(BaseComponent):
    """Makes images of existing layers, for merges and differences."""

    record: StepRecord
    tools: StepTools

    async def commit(self, layers: Sequence[ImageLayer]) -> ImageState:
        """Unpack the layers in this order, and store an image of them."""
        return await self.tools.workers.run(self._commit, layers)

    def _commit(self, layers: Sequence[ImageLayer]) -> ImageState:
        """Lease and unpack the layers, and store an image that consists of them."""
        lease = self.tools.workspaces.lease
        for layer in layers:
            lease.add_content(layer.blob.digest)
        usage = self.tools.workspaces.unpacker.ensure_unpacked(
            [layer.diff_id for layer in layers], [layer.blob for layer in layers], lease=lease
        )
        return store_stack(self.tools.workspaces.images, layers, usage.size_bytes, self.record)

    async def make_relocatable(
        self, layers: Sequence[ImageLayer], start: int, *, skip_unchanged: bool
    ) -> list[ImageLayer]:
        """Return the layers from index `start`, rebuilt where needed to be valid on other bases.

        With `skip_unchanged`, unchanged files are omitted. A rebuilt layer that is empty is
        dropped.
        """
        chain = compute_chain_ids([layer.diff_id for layer in layers])
        differences = []
        for index in range(start, len(layers)):
            lower_chain = chain[index - 1] if index else None
            upper_chain = chain[index]
            upper = self.tools.workspaces.snapshots.get_upper_dir(upper_chain)
            layer: ImageLayer | None = layers[index]
            if skip_unchanged or await self.tools.workers.run(has_opaque_directory, upper):
                layer = await self.compare(lower_chain, upper_chain, layers[index])
            differences += [layer] if layer is not None else []
        return differences

    async def compare(
        self, lower_chain: ChainId | None, upper_chain: ChainId | None, layer: ImageLayer | None
    ) -> ImageLayer | None:
        """Return a layer with the differences between two file systems, or None if there are none.

        `layer` is the upper one's only additional layer, if it has just one; it is reused if it
        equals the difference.
        """
        async with (
            self.tools.workspaces.readable_chain(lower_chain) as lower,
            self.tools.workspaces.readable_chain(upper_chain) as upper,
        ):
            layer_path = None
            if layer is not None and upper_chain is not None:
                layer_path = self.tools.workspaces.snapshots.get_upper_dir(upper_chain)
            difference = TreeDifference(lower.root, upper.root, layer_path)
            await self.tools.workers.run(difference.compare)
            if layer is not None and difference.is_whole_layer:
                return layer
            async with self.tools.workspaces.stacked(ImageState()) as work:
                await self.tools.workers.run(difference.write, work.path)
                new_layer = await work.commit()
        if new_layer is None:
            return None
        history_entry = (
            layer.history if layer is not None else History(created_by=self.record.command[0])
        )
        return ImageLayer(new_layer.diff_id, new_layer.blob, history_entry)


class LlbMergeOp(LayerStacker):
    """The merge Operation. Its inputs are states, the lowest first."""

    async def key(self, inputs: Sequence[VertexResult]) -> CacheKey | None:
        """Compute the cache key from the identities of the merged states."""
        first, *others = inputs
        return make_cache_key("llb-merge", first.identity, *(other.identity for other in others))

    async def run(self, inputs: Sequence[VertexResult], emit: Emit) -> VertexResult:
        """Stack the layers of all input states into one image.

        Above the first input that has layers, a layer with an opaque directory is rebuilt.
        """
        layers: list[ImageLayer] = []
        for state in map(require_state, inputs):
            state_layers = list_layers(state)
            layers += (
                await self.make_relocatable(state_layers, 0, skip_unchanged=False)
                if layers
                else state_layers
            )
        return await self.commit(layers)


class LlbDiffOp(LayerStacker):
    """The diff Operation. Its inputs are the lower and the upper state."""

    async def key(self, inputs: Sequence[VertexResult]) -> CacheKey | None:
        """Compute the cache key from the identities of the lower and the upper state."""
        lower, upper = inputs
        return make_cache_key("llb-diff", "", lower.identity, upper.identity)

    async def run(self, inputs: Sequence[VertexResult], emit: Emit) -> VertexResult:
        """Return a state that holds only the changes from the lower to the upper input.

        If the lower input is scratch, the upper one is returned as it is. If the upper input
        extends the lower one, its additional layers are used; otherwise one layer is computed.
        """
        lower, upper = map(require_state, inputs)
        if lower.image is None and upper.image is not None:
            return upper
        lower_layers = list_layers(lower)
        upper_layers = list_layers(upper)
        if [layer.diff_id for layer in upper_layers[: len(lower_layers)]] == [
            layer.diff_id for layer in lower_layers
        ]:
            return await self.commit(
                await self.make_relocatable(upper_layers, len(lower_layers), skip_unchanged=True)
            )
        diff_layer = await self.compare(lower.chain_id, upper.chain_id, None)
        return await self.commit([diff_layer] if diff_layer is not None else [])
