"""States made of the layers of others: merges and differences. Layers are used as they are wherever
that gives the same files.

    merge(a, b, c)       the layers of a, then those of b, then those of c: what one of them removes
                         is gone from those before it
    diff(lower, upper)   what makes `upper` of `lower`: the layers that `upper` has on top of it, or
                         one that is made by comparing both

A layer is made anew if it hides a whole folder (an opaque one; on other layers it would hide
files that its step has never seen), and in a difference also if it has files that the step has
written without a change.
"""

from collections.abc import Sequence

from sampan.builder.cache_keys import Key, cache_key
from sampan.builder.exporters import OwnedLayer, StepRecord, layers_of
from sampan.builder.llb.difference import Difference, hides_folders
from sampan.builder.ops.tools import Parts
from sampan.builder.progress import Emit
from sampan.builder.results import Result, State, state_of
from sampan.lib.dataclass import dataclass
from sampan.oci.digest import ChainId, chain_ids
from sampan.oci.image_config import History


@dataclass(slots=True, eq=False, repr=False)
class Stacks:
    """What merges and differences share."""

    record: StepRecord
    parts: Parts

    async def commit(self, layers: Sequence[OwnedLayer]) -> State:
        return await self.parts.workers.run(self._commit, layers)

    def _commit(self, layers: Sequence[OwnedLayer]) -> State:
        lease = self.parts.workspaces.lease
        for layer in layers:
            lease.add_content(layer.blob.digest)
        usage = self.parts.workspaces.unpacker.ensure_unpacked(
            [layer.diff_id for layer in layers], [layer.blob for layer in layers], lease=lease
        )
        return self.parts.exporter.stack(layers, usage.size_bytes, self.record)

    async def apart(
        self, layers: Sequence[OwnedLayer], first: int, *, compares: bool
    ) -> list[OwnedLayer]:
        """The layers from the `first` on, to be put on others. `compares`: without files that are
        as they were."""
        chain = chain_ids([layer.diff_id for layer in layers])
        found = []
        for place in range(first, len(layers)):
            below, name = chain[place - 1] if place else None, chain[place]
            upper = self.parts.workspaces.snapshots.upper(name)
            layer: OwnedLayer | None = layers[place]
            if compares or await self.parts.workers.run(hides_folders, upper):
                layer = await self.compare(below, name, layers[place])
            found += [layer] if layer is not None else []
        return found

    async def compare(
        self, below: ChainId | None, name: ChainId | None, layer: OwnedLayer | None
    ) -> OwnedLayer | None:
        """A layer with what differs between two file systems; None for nothing. `layer` is the only
        one that the upper one has on top, and used if it's the same."""
        async with (
            self.parts.workspaces.readable_chain(below) as was,
            self.parts.workspaces.readable_chain(name) as now,
        ):
            changed = None
            if layer is not None and name is not None:
                changed = self.parts.workspaces.snapshots.upper(name)
            difference = Difference(was.root, now.root, changed)
            await self.parts.workers.run(difference.find)
            if layer is not None and difference.is_whole_layer:
                return layer
            async with self.parts.workspaces.stacked(State()) as work:
                await self.parts.workers.run(difference.write, work.path)
                made = await work.commit()
        if made is None:
            return None
        told = layer.told if layer is not None else History(created_by=self.record.command[0])
        return OwnedLayer(made.diff_id, made.blob, told)


@dataclass(slots=True, eq=False, repr=False)
class LlbMergeOp:
    """See graph.Op. Its inputs are states, the lowest first."""

    stacks: Stacks

    async def key(self, inputs: Sequence[Result]) -> Key | None:
        first, *others = inputs
        return cache_key("llb-merge", first.identity, *(one.identity for one in others))

    async def run(self, inputs: Sequence[Result], emit: Emit) -> Result:
        layers: list[OwnedLayer] = []
        for state in map(state_of, inputs):
            own = layers_of(state)
            layers += await self.stacks.apart(own, 0, compares=False) if layers else own
        return await self.stacks.commit(layers)


@dataclass(slots=True, eq=False, repr=False)
class LlbDiffOp:
    """See graph.Op. Its inputs are the lower and the upper state."""

    stacks: Stacks

    async def key(self, inputs: Sequence[Result]) -> Key | None:
        lower, upper = inputs
        return cache_key("llb-diff", "", lower.identity, upper.identity)

    async def run(self, inputs: Sequence[Result], emit: Emit) -> Result:
        lower, upper = map(state_of, inputs)
        if lower.image is None and upper.image is not None:
            return upper
        below, above = layers_of(lower), layers_of(upper)
        if [one.diff_id for one in above[: len(below)]] == [one.diff_id for one in below]:
            return await self.stacks.commit(
                await self.stacks.apart(above, len(below), compares=True)
            )
        made = await self.stacks.compare(lower.chain_id, upper.chain_id, None)
        return await self.stacks.commit([made] if made is not None else [])
