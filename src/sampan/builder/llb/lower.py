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
from sampan.builder.ops.exec import ROOT_OUTPUT, RunOp
from sampan.builder.ops.source import (
    BaseImages,
    BuildContext,
    ContextSource,
    ExistingState,
    ImageSource,
)
from sampan.builder.ops.tools import StepTools
from sampan.builder.progress import Emit, StepStarted
from sampan.builder.results import ImageState, VertexResult
from sampan.errors import Unsupported
from sampan.lib.structs import BaseComponent
from sampan.oci.digest import sha256_of
from sampan.oci.image_config import ImageRunConfig
from sampan.oci.platform import Platform, normalize_platform
from sampan.wire.buildkit.common import Definition, PlatformMessage, SourceOp
from sampan.wire.buildkit.llb import CopyAction, DiffInput, DiffOp, FileAction, LlbOp
from sampan.wire.buildkit.protobuf import decode, unpack_integers

_IMAGE_SCHEME = "docker-image://"
# Followed by the image id of another build's result.
RESULT_IMAGE_PREFIX = "build-result.invalid/image@"
_MAX_OPERATIONS = 10_000
_CUSTOM_NAME_KEY = "llb.customname"
_COPY_ALL = FileAction(copy=CopyAction(src="/", dest="/", mode=-1, dirCopyContents=True))

ContextResolver = Callable[[SourceOp], BuildContext]
Outputs = dict[int, Vertex]


class OpDescription(Struct, frozen=True):
    """A definition's metadata about one operation."""

    digest: str = ""
    name: str = ""
    use_cache: bool = True


class _PendingOp(Struct, frozen=True):
    """An operation being lowered; `used_outputs` are those that other operations read."""

    op: LlbOp
    inputs: Sequence[Vertex]
    used_outputs: frozenset[int]
    description: OpDescription


class LlbLowering(BaseComponent, kw_only=True):
    """Converts an LLB definition to vertices; `contexts` provides non-image sources."""

    tools: StepTools
    images: BaseImages
    contexts: ContextResolver
    _step_number: int = 0
    _total_steps: int = 0

    def lower(self, definition: Definition) -> Vertex:
        """Return the vertex of the definition's result, which is a state; scratch if empty.

        Raises Unsupported, and BadDefinition for invalid inputs or more than 10,000 operations.
        """
        if not definition.ops:
            return self._make_scratch()
        if not 1 < len(definition.ops) <= _MAX_OPERATIONS:
            raise BadDefinition(f"{len(definition.ops)} operations")
        outputs_by_digest: dict[str, Outputs] = {}
        self._total_steps = len(definition.ops) - 1
        ops = [decode(LlbOp, data) for data in definition.ops]
        used_outputs: dict[str, set[int]] = {}
        for op_input in (op_input for op in ops for op_input in op.inputs):
            used_outputs.setdefault(op_input.digest, set()).add(op_input.index)
        try:
            for op, data in zip(ops[:-1], definition.ops, strict=False):
                digest = sha256_of(data)
                description = _describe_op(definition, digest)
                pending = _PendingOp(
                    op,
                    _list_inputs(op, outputs_by_digest),
                    frozenset(used_outputs.get(digest, ())),
                    description,
                )
                outputs_by_digest[digest] = self._lower(pending)
            return self._as_state(_list_inputs(ops[-1], outputs_by_digest)[0])
        except IndexError:
            raise BadDefinition("an input that its operation doesn't have") from None

    def ensure_image(self, state: ImageState) -> ImageState:
        """Return the state; for the empty state, store an exportable image without layers.

        Blocks.
        """
        if state.image is not None:
            return state
        return store_stack(self.tools.workspaces.images, (), 0, self._make_record("scratch"))

    def _lower(self, pending: _PendingOp) -> Outputs:
        """Convert one LLB operation to vertices, by output index. Raises Unsupported."""
        op = pending.op
        inputs = pending.inputs
        if op.source is not None:
            return {
                0: self._lower_source(
                    op.source, parse_llb_platform(op.platform), pending.description
                )
            }
        if op.exec is not None:
            return self._lower_exec(pending)
        if op.file is not None:
            return ActionLowering(
                op.file.actions,
                inputs,
                scratch=self._make_scratch(),
                as_state=self._as_state,
                make_vertex=partial(self._make_file_vertex, pending.description),
            ).lower_outputs()
        if op.merge is not None:
            states = [self._as_state(inputs[merged.input]) for merged in op.merge.inputs]
            merge = LlbMergeOp(self._make_record("merge"), self.tools)
            return {0: self._make_vertex(merge, states, "merge", pending.description)}
        if op.diff is not None:
            return {0: self._lower_diff(op.diff, inputs, pending.description)}
        if op.passthrough is not None:
            return self._lower_passthrough(unpack_integers(op.passthrough.outputs), inputs)
        raise Unsupported("this operation of LLB is not supported")

    def _lower_source(
        self, source: SourceOp, platform: Platform | None, description: OpDescription
    ) -> Vertex:
        """Return a `FROM` vertex for an image, or an unlabeled context vertex for other sources.

        `image.resolvemode=pull` forces a pull. `RESULT_IMAGE_PREFIX` is stripped from the name.
        """
        if not source.identifier.startswith(_IMAGE_SCHEME):
            return Vertex(
                ContextSource(self.contexts(source), include_all=True), shows_result=False
            )
        name = source.identifier.removeprefix(_IMAGE_SCHEME).removeprefix(RESULT_IMAGE_PREFIX)
        pull = source.attrs.get("image.resolvemode") == "pull"
        op = ImageSource(self.images, name, platform=platform, pull=pull)
        return Vertex(op, label=self._make_label(f"FROM {name}", description))

    def _lower_exec(self, pending: _PendingOp) -> Outputs:
        """Return a vertex for each requested result of a program; the first shows its progress."""
        exec_op = pending.op.exec
        assert exec_op is not None
        program = plan_program(exec_op, self.tools, pending.used_outputs)
        root = find_root(exec_op.mounts)
        base = (
            self._make_scratch() if root.input < 0 else self._as_state(pending.inputs[root.input])
        )
        output_sources = {mount.source for mount in program.mounts if mount.output is not None}
        sources = [
            self._as_state(vertex) if index in output_sources else vertex
            for index, vertex in enumerate(pending.inputs, 1)
        ]
        step = RunOp(program, self._make_record(*program.argv), self.tools)
        shared = SharedRun(step)
        outputs: Outputs = {}
        label = self._make_label(f"RUN {' '.join(program.argv)}", pending.description)
        for output in sorted(pending.used_outputs):
            result = ProgramResult(shared, ROOT_OUTPUT if output == root.output else output)
            outputs[output] = Vertex(
                result,
                (base, *sources),
                None if outputs else label,
                shows_result=not outputs,
                use_cache=pending.description.use_cache,
            )
        return outputs

    def _lower_diff(
        self, op: DiffOp, inputs: Sequence[Vertex], description: OpDescription
    ) -> Vertex:
        """Return the vertex of a diff; a missing lower or upper input is the empty state."""

        def resolve_input(diff_input: DiffInput | None) -> Vertex:
            if diff_input is None or diff_input.input < 0:
                return self._make_scratch()
            return self._as_state(inputs[diff_input.input])

        diff = LlbDiffOp(self._make_record("diff"), self.tools)
        return self._make_vertex(
            diff, [resolve_input(op.lower), resolve_input(op.upper)], "diff", description
        )

    def _lower_passthrough(self, indexes: Sequence[int], inputs: Sequence[Vertex]) -> Outputs:
        """Make outputs that forward the inputs at `indexes` once all inputs are solved.

        Raises IndexError for an index out of range.
        """
        if not all(0 <= index < len(inputs) for index in indexes):
            raise IndexError
        states = tuple(self._as_state(vertex) for vertex in inputs)
        return {
            number: Vertex(ForwardInputOp(index), states, shows_result=False)
            for number, index in enumerate(indexes)
        }

    def _as_state(self, vertex: Vertex) -> Vertex:
        """Return the vertex, or for a source of files one that copies them into an empty image."""
        if not isinstance(vertex.op, ContextSource):
            return vertex
        inputs = (self._make_scratch(), vertex)
        return self._make_file_vertex(
            OpDescription(), [PlannedAction(_COPY_ALL, 1)], inputs, "copy /"
        )

    def _make_file_vertex(
        self,
        description: OpDescription,
        steps: Sequence[PlannedAction],
        inputs: Sequence[Vertex],
        text: str,
    ) -> Vertex:
        """Turn planned file actions into one vertex."""
        op = LlbFileOp(steps, self._make_record(text), self.tools)
        return self._make_vertex(op, inputs, text, description)

    def _make_vertex(
        self, op: Operation, inputs: Sequence[Vertex], text: str, description: OpDescription
    ) -> Vertex:
        """Return a vertex with the next step's label and the description's cache setting."""
        label = self._make_label(text, description)
        use_cache = description.use_cache
        return Vertex(op, tuple(inputs), label, use_cache=use_cache)

    def _make_scratch(self) -> Vertex:
        """Create a vertex for the empty state, as for FROM scratch."""
        return Vertex(ExistingState(), shows_result=False)

    def _make_label(self, text: str, description: OpDescription) -> StepStarted:
        """Advance the step counter and return a label, preferring the client's custom name.

        The custom name's first word replaces the `[N/TOTAL]` prefix, and the rest replaces `text`.
        """
        self._step_number += 1
        prefix = f"[{self._step_number}/{self._total_steps}]"
        if description.name:
            prefix, _, text = description.name.partition(" ")
        return StepStarted(
            self._step_number, self._total_steps, text, prefix, digest=description.digest
        )

    def _make_record(self, *command: str) -> StepRecord:
        """Create a step's record with `command` for its history and an empty config."""
        platform = self.tools.platform
        return StepRecord(command=command, config=ImageRunConfig(), author="", platform=platform)


class ForwardInputOp(Uncached, Struct, frozen=True):
    """An Operation that returns its input at `index`, once all inputs are solved."""

    index: int

    async def run(self, inputs: Sequence[VertexResult], emit: Emit) -> VertexResult:
        return inputs[self.index]


def _describe_op(definition: Definition, digest: str) -> OpDescription:
    """Return an operation's display name and cache setting from the LLB metadata."""
    metadata = definition.metadata.get(digest)
    if metadata is None:
        return OpDescription(digest)
    return OpDescription(
        digest, metadata.description.get(_CUSTOM_NAME_KEY, ""), not metadata.ignore_cache
    )


def _list_inputs(op: LlbOp, outputs_by_digest: dict[str, Outputs]) -> list[Vertex]:
    """Look up an operation's input vertices by digest. Raises BadDefinition."""
    try:
        return [outputs_by_digest[step_input.digest][step_input.index] for step_input in op.inputs]
    except KeyError:
        raise BadDefinition("an input that no operation makes, or that isn't kept") from None


def parse_llb_platform(message: PlatformMessage | None) -> Platform | None:
    """Return the normalized platform, or None if the message or its OS is missing."""
    if message is None or not message.OS:
        return None
    return normalize_platform(
        Platform(os=message.OS, architecture=message.Architecture, variant=message.Variant)
    )
