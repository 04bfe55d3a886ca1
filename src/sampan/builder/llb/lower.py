"""From an LLB definition to vertices.

    source        docker-image://, local://, git://, https://     an image, or a tree of files
    exec          one program and its results                     [programs.py]
    file          copies, new files, removals                     [actions.py, files.py]
    merge, diff   layers of other states                          [stacks.py]

Operations are in topological order. Devices are not supported. The image config is not part of LLB;
clients supply it with the result.
"""

from collections.abc import Callable, Sequence
from functools import partial

from msgspec import Struct

from sampan.builder.exporters import StepRecord, store_stack
from sampan.builder.graph import Operation, Uncached, Vertex
from sampan.builder.llb.actions import ActionLowering
from sampan.builder.llb.files import LlbFileOp, PlannedAction
from sampan.builder.llb.programs import (
    BadDefinition,
    ProgramResult,
    SharedRun,
    find_root,
    plan_program,
)
from sampan.builder.llb.stacks import LlbDiffOp, LlbMergeOp
from sampan.builder.ops.exec import ROOT, RunOp
from sampan.builder.ops.source import (
    BaseImages,
    BuildContext,
    ContextSource,
    ImageSource,
    KnownState,
)
from sampan.builder.ops.tools import StepTools
from sampan.builder.progress import Emit, StepStarted
from sampan.builder.results import ImageState, VertexResult
from sampan.errors import Unsupported
from sampan.lib.structs import Collaborator
from sampan.oci.digest import sha256_of
from sampan.oci.image_config import ImageRunConfig
from sampan.oci.platform import Platform, normalise
from sampan.wire.buildkit.common import Definition, PlatformMessage, SourceOp
from sampan.wire.buildkit.llb import CopyAction, DiffInput, DiffOp, FileAction, LlbOp
from sampan.wire.buildkit.protobuf import decode, unpack_integers

_IMAGE = "docker-image://"
RESULT = "build-result.invalid/image@"  # followed by the image id of another build's result
_LIMIT = 10_000
_NAME = "llb.customname"
_WHOLE = FileAction(copy=CopyAction(src="/", dest="/", mode=-1, dirCopyContents=True))

ContextOf = Callable[[SourceOp], BuildContext]
Outputs = dict[int, Vertex]


class OpDescription(Struct, frozen=True):
    """A definition's metadata about one operation."""

    digest: str = ""
    name: str = ""
    use_cache: bool = True


class _Lowered(Struct, frozen=True):
    """An operation being lowered; `asked` are the outputs that other operations use."""

    op: LlbOp
    inputs: Sequence[Vertex]
    asked: frozenset[int]
    told: OpDescription


class LlbLowering(Collaborator, kw_only=True):
    """Converts an LLB definition to vertices; `contexts` provides non-image sources."""

    parts: StepTools
    images: BaseImages
    contexts: ContextOf
    _number: int = 0
    _total: int = 0

    def lower(self, definition: Definition) -> Vertex:
        """Return the vertex of the definition's result, which is a state.

        Raises BadDefinition, Unsupported.
        """
        if not definition.ops:
            return self._make_scratch()
        if not 1 < len(definition.ops) <= _LIMIT:
            raise BadDefinition(f"{len(definition.ops)} operations")
        known: dict[str, Outputs] = {}
        self._total = len(definition.ops) - 1
        ops = [decode(LlbOp, data) for data in definition.ops]
        asked: dict[str, set[int]] = {}
        for taken in (taken for op in ops for taken in op.inputs):
            asked.setdefault(taken.digest, set()).add(taken.index)
        try:
            for op, data in zip(ops[:-1], definition.ops, strict=False):
                digest = sha256_of(data)
                told = _describe_op(definition, digest)
                lowered = _Lowered(
                    op, _list_inputs(op, known), frozenset(asked.get(digest, ())), told
                )
                known[digest] = self._lower(lowered)
            return self._as_state(_list_inputs(ops[-1], known)[0])
        except IndexError:
            raise BadDefinition("an input that its operation doesn't have") from None

    def as_image(self, state: ImageState) -> ImageState:
        """Return the state; for the empty state, store an exportable image without layers.

        Blocks.
        """
        if state.image is not None:
            return state
        return store_stack(self.parts.workspaces.images, (), 0, self._make_record("scratch"))

    def _lower(self, lowered: _Lowered) -> Outputs:
        """Convert one LLB operation to vertices, by output index."""
        op = lowered.op
        inputs = lowered.inputs
        if op.source is not None:
            return {0: self._lower_source(op.source, parse_llb_platform(op.platform), lowered.told)}
        if op.exec is not None:
            return self._lower_exec(lowered)
        if op.file is not None:
            return ActionLowering(
                op.file.actions,
                inputs,
                scratch=self._make_scratch(),
                as_state=self._as_state,
                make=partial(self._make_files, lowered.told),
            ).outputs()
        if op.merge is not None:
            states = [self._as_state(inputs[merged.input]) for merged in op.merge.inputs]
            merge = LlbMergeOp(self._make_record("merge"), self.parts)
            return {0: self._make_vertex(merge, states, "merge", lowered.told)}
        if op.diff is not None:
            return {0: self._lower_diff(op.diff, inputs, lowered.told)}
        if op.passthrough is not None:
            return self._pass_on(unpack_integers(op.passthrough.outputs), inputs)
        raise Unsupported("this operation of LLB is not supported")

    def _lower_source(
        self, source: SourceOp, platform: Platform | None, told: OpDescription
    ) -> Vertex:
        if not source.identifier.startswith(_IMAGE):
            return Vertex(ContextSource(self.contexts(source), whole=True), shows_result=False)
        name = source.identifier.removeprefix(_IMAGE).removeprefix(RESULT)
        pull = source.attrs.get("image.resolvemode") == "pull"
        op = ImageSource(self.images, name, platform=platform, pull=pull)
        return Vertex(op, label=self._make_label(f"FROM {name}", told))

    def _lower_exec(self, lowered: _Lowered) -> Outputs:
        """Return a vertex for each requested result of a program; the first shows its progress."""
        wanted = lowered.op.exec
        assert wanted is not None
        program = plan_program(wanted, self.parts, lowered.asked)
        root = find_root(wanted.mounts)
        base = (
            self._make_scratch() if root.input < 0 else self._as_state(lowered.inputs[root.input])
        )
        kept = {mount.source for mount in program.mounts if mount.output is not None}
        sources = [
            self._as_state(vertex) if place in kept else vertex
            for place, vertex in enumerate(lowered.inputs, 1)
        ]
        step = RunOp(program, self._make_record(*program.argv), self.parts)
        shared = SharedRun(step)
        outputs: Outputs = {}
        label = self._make_label(f"RUN {' '.join(program.argv)}", lowered.told)
        for output in sorted(lowered.asked):
            result = ProgramResult(shared, ROOT if output == root.output else output)
            outputs[output] = Vertex(
                result,
                (base, *sources),
                None if outputs else label,
                shows_result=not outputs,
                use_cache=lowered.told.use_cache,
            )
        return outputs

    def _lower_diff(self, op: DiffOp, inputs: Sequence[Vertex], told: OpDescription) -> Vertex:
        def find(wanted: DiffInput | None) -> Vertex:
            if wanted is None or wanted.input < 0:
                return self._make_scratch()
            return self._as_state(inputs[wanted.input])

        diff = LlbDiffOp(self._make_record("diff"), self.parts)
        return self._make_vertex(diff, [find(op.lower), find(op.upper)], "diff", told)

    def _pass_on(self, places: Sequence[int], inputs: Sequence[Vertex]) -> Outputs:
        """Make outputs that forward the inputs at `places` once all inputs are solved."""
        if not all(0 <= place < len(inputs) for place in places):
            raise IndexError
        states = tuple(self._as_state(vertex) for vertex in inputs)
        return {
            number: Vertex(PassOn(place), states, shows_result=False)
            for number, place in enumerate(places)
        }

    def _as_state(self, vertex: Vertex) -> Vertex:
        """Return the vertex, or for a source of files one that copies them into an empty image."""
        if not isinstance(vertex.op, ContextSource):
            return vertex
        inputs = (self._make_scratch(), vertex)
        return self._make_files(OpDescription(), [PlannedAction(_WHOLE, 1)], inputs, "copy /")

    def _make_files(
        self, told: OpDescription, steps: Sequence[PlannedAction], on: Sequence[Vertex], text: str
    ) -> Vertex:
        """Turn planned file actions into one vertex."""
        op = LlbFileOp(steps, self._make_record(text), self.parts)
        return self._make_vertex(op, on, text, told)

    def _make_vertex(
        self, op: Operation, inputs: Sequence[Vertex], text: str, told: OpDescription
    ) -> Vertex:
        label = self._make_label(text, told)
        use_cache = told.use_cache
        return Vertex(op, tuple(inputs), label, use_cache=use_cache)

    def _make_scratch(self) -> Vertex:
        """Create a vertex for the empty state, as for FROM scratch."""
        return Vertex(KnownState(), shows_result=False)

    def _make_label(self, text: str, told: OpDescription) -> StepStarted:
        """Advance the step counter and return a label, preferring the client's custom name."""
        self._number += 1
        place = f"[{self._number}/{self._total}]"
        if told.name:
            place, _, text = told.name.partition(" ")
        return StepStarted(self._number, self._total, text, place, digest=told.digest)

    def _make_record(self, *command: str) -> StepRecord:
        """Create a step's record with `command` for its history and an empty config."""
        platform = self.parts.platform
        return StepRecord(command=command, config=ImageRunConfig(), author="", platform=platform)


class PassOn(Uncached, Struct, frozen=True):
    """An Operation that returns its input at index `place`, once all inputs are solved."""

    place: int

    async def run(self, inputs: Sequence[VertexResult], emit: Emit) -> VertexResult:
        return inputs[self.place]


def _describe_op(definition: Definition, digest: str) -> OpDescription:
    """Return an operation's display name and cache setting from the LLB metadata."""
    metadata = definition.metadata.get(digest)
    if metadata is None:
        return OpDescription(digest)
    return OpDescription(digest, metadata.description.get(_NAME, ""), not metadata.ignore_cache)


def _list_inputs(op: LlbOp, known: dict[str, Outputs]) -> list[Vertex]:
    """Look up an operation's input vertices by digest. Raises BadDefinition."""
    try:
        return [known[step_input.digest][step_input.index] for step_input in op.inputs]
    except KeyError:
        raise BadDefinition("an input that no operation makes, or that isn't kept") from None


def parse_llb_platform(given: PlatformMessage | None) -> Platform | None:
    if given is None or not given.OS:
        return None
    return normalise(Platform(os=given.OS, architecture=given.Architecture, variant=given.Variant))
