"""Concurrent execution of a build's stages.

    stage 0  FROM golang ---- RUN go build -----------+
    stage 1  FROM node ------ RUN npm build ---+      |
    stage 2  FROM alpine - RUN apk add --- COPY --from=1 -- COPY --from=0

Each required stage runs in its own task. It waits for its base stage at the start, and for a source
stage at the step that copies from it. The first failure cancels the other tasks and fails the
build. Steps are numbered in file order before any starts. A stage that only an ONBUILD trigger
refers to starts once that base image is resolved, and is numbered last.
"""

import asyncio
import re
from collections.abc import Callable, Sequence

from msgspec import Struct
from msgspec.structs import replace

from sampan.builder import progress
from sampan.builder.build_spec import BuildSpec
from sampan.builder.cache.keys import StepLocation
from sampan.builder.dockerfile import instructions as kinds
from sampan.builder.dockerfile.lint import (
    LintFailed,
    LintWarning,
    lint,
    make_warning,
    select_rules,
)
from sampan.builder.dockerfile.rules import LintRule
from sampan.builder.dockerfile.source import SourceRange
from sampan.builder.dockerfile.stages import DockerfileStage, StepNumbers, parse_trigger
from sampan.builder.graph import Vertex
from sampan.builder.lower.dispatch import lower
from sampan.builder.lower.scope import GlobalScope, StageScope, list_platform_arguments
from sampan.builder.lower.stage import Lowering
from sampan.builder.ops.source import BaseImages, BuildContext
from sampan.builder.ops.tools import StepTools
from sampan.builder.progress import BuildEmit, Emit, StepStarted
from sampan.builder.results import ImageState, require_state
from sampan.builder.solver import STEPS_PER_YIELD, Solver
from sampan.builder.stage_sources import StageResultOp, StageSources
from sampan.errors import InvalidArgument, SampanError
from sampan.lib.concurrency.tasks import TaskGroup
from sampan.oci.platform import host_platform

_BUILTIN_SYNTAX = re.compile(r"(?:docker\.io/)?docker/dockerfile(?:-upstream)?(?:[:@]|$)")


class BuiltStage(Struct, frozen=True, kw_only=True):
    """The target's image, and the `base` that its FROM names."""

    state: ImageState
    base: ImageState


class _SharedState(Struct, frozen=True, kw_only=True):
    """The state shared by a build's stages.

    `solve_early` starts solving an input, and `start_stage` builds an unplanned stage. `scopes` has
    the scopes of started stages, by index.
    """

    spec: BuildSpec
    bases: Sequence[str]
    scope: GlobalScope
    scopes: dict[int, StageScope]
    sources: StageSources
    step_numbers: StepNumbers
    tools: StepTools
    solver: Solver
    total: int
    solve_early: Callable[[Vertex], object]
    start_stage: Callable[[int], object]

    def make_label(self, number: int, step: kinds.Instruction) -> StepStarted:
        """Build the progress label of the instruction that is step `number` of the build."""
        where = step.where if step.where.first_line else None
        return StepStarted(number, self.total, step.text, self.step_numbers.get_prefix(step), where)

    def open_scope(self, stage: DockerfileStage) -> StageScope:
        """Create a stage's scope, store it in `scopes`, and return it.

        It inherits the ARGs of the base stage, which must be built.
        """
        base_stage = self.spec.dockerfile.find_earlier(self.bases[stage.index], stage.index)
        parent_scope = None if base_stage is None else self.scopes.get(base_stage.index)
        scope = StageScope(self.scope) if parent_scope is None else parent_scope.copy_for_child()
        self.scopes[stage.index] = scope
        return scope


def make_lint_event(warning: LintWarning) -> progress.LintReported:
    rule = warning.rule
    return progress.LintReported(rule.name, warning.message, rule.description, warning.where)


class StageBuilds:
    """Builds the stages of one build. `emit` gets the events outside of stages."""

    def __init__(
        self,
        spec: BuildSpec,
        tools: StepTools,
        solver: Solver,
        base_images: BaseImages,
        context: BuildContext,
        *,
        emit: BuildEmit,
    ) -> None:
        self._spec = spec
        self._file = spec.dockerfile
        self._target = self._file.resolve_target(spec.target)
        self._tools = tools
        self._solver = solver
        self._emit = emit
        values = list_platform_arguments(tools.platform, host_platform(), spec.target)
        self._scope = GlobalScope(spec.build_args, values, self._file.escape)
        self._sources = StageSources(spec, self._scope, base_images, context)
        self._group = TaskGroup()
        self._planned: set[int] = set()
        self._shared: _SharedState | None = None
        self._failure: Exception | None = None

    async def build(self) -> BuiltStage:
        """Lint the file, build the needed stages, and return the target's image.

        Raises LintFailed, or the first failure of a stage.
        """
        self._lint()
        builds = self._plan()
        try:
            async with self._group as group:
                for build in builds:
                    group.create_task(self._build_stage(build))
        except BaseExceptionGroup:
            if self._failure is None:
                raise
        if self._failure is not None:
            raise self._failure
        target = builds[-1]
        return BuiltStage(
            state=self._sources.stage_results[self._target].state.result(), base=target.base
        )

    def _lint(self) -> None:
        """Emit the Dockerfile's lint warnings; raise LintFailed if they count as errors.

        Also warns that a requested `syntax` other than docker/dockerfile is not used.
        """
        spec = self._spec
        requested = spec.build_args.get("BUILDKIT_SYNTAX")
        syntax = requested or self._file.directives.get("syntax", "")
        if syntax and not _BUILTIN_SYNTAX.match(syntax):
            text = (
                f"[Warning] the syntax {syntax} is not used: the built-in frontend is used instead"
            )
            self._emit(progress.UserNotice(text, is_warning=True))
        result = lint(self._file, spec.build_args, excluded=spec.excluded)
        for warning in result.warnings:
            self._emit(make_lint_event(warning))
        if result.warnings and result.is_error:
            raise LintFailed(result)

    def _plan(self) -> list["_StageBuild"]:
        """Return the builds of the needed stages, in the order of the file; the target is last.

        Also declares the global ARGs, emits a step for each, and sets `_shared` and `_planned`.
        """
        # Which stages are needed depends on base names, and these on the global ARGs.
        for arg in self._file.global_args:
            self._scope.declare(arg)
        bases = self._sources.list_base_names()
        stages = self._file.list_required_stages(self._target, bases)
        labels = self._list_request_labels()
        sizes = [1 + len(stage.instructions) for stage in stages]
        number = len(self._file.global_args)
        shared = _SharedState(
            spec=self._spec,
            bases=bases,
            scope=self._scope,
            scopes={},
            sources=self._sources,
            step_numbers=StepNumbers(self._file, bases),
            tools=self._tools,
            solver=self._solver,
            total=number + sum(sizes) + len(labels),
            solve_early=self._solve_early,
            start_stage=self._start_unplanned_stage,
        )
        self._shared = shared
        self._planned = {stage.index for stage in stages}
        for position, arg in enumerate(self._file.global_args, 1):
            self._emit(shared.make_label(position, arg))
        builds = []
        for stage, size in zip(stages, sizes, strict=True):
            stage_labels = labels if stage.index == self._target else ()
            emit = self._emit.stage(stage.index)
            builds.append(_StageBuild(shared, stage, number, emit, *stage_labels))
            number += size
        return builds

    def _start_unplanned_stage(self, index: int) -> None:
        """Start tasks for a stage that only a trigger names, and for its unplanned dependencies.

        Their steps are numbered last, which raises the total.
        """
        assert self._shared is not None
        for stage in self._file.list_required_stages(index, self._shared.bases):
            if stage.index in self._planned:
                continue
            self._planned.add(stage.index)
            number = self._shared.total
            total = number + 1 + len(stage.instructions)
            self._shared = replace(self._shared, total=total)
            emit = self._emit.stage(stage.index)
            build = _StageBuild(self._shared, stage, number, emit)
            self._group.create_task(self._build_stage(build))

    def _solve_early(self, vertex: Vertex) -> None:
        """Start solving a vertex early, in a background task."""
        self._group.create_task(self._solver.solve_early(vertex))

    async def _build_stage(self, build: "_StageBuild") -> None:
        """Build one stage, publish its result to waiting stages, and emit StageFinished.

        On failure or cancellation, cancel the waiters, emit StepFailed and re-raise. The build's
        first error is kept in `_failure`.
        """
        future = self._sources.stage_results[build.stage.index].state
        try:
            state = await build.run()
        except asyncio.CancelledError:
            future.cancel()
            build.emit(progress.StepFailed("CANCELED", cancelled=True))
            raise
        except Exception as error:
            future.cancel()
            self._failure = self._failure or error
            message = error.message if isinstance(error, SampanError) else str(error)
            build.emit(progress.StepFailed(message))
            raise
        build.emit(progress.StageFinished(state.identity))
        future.set_result(state)

    def _list_request_labels(self) -> tuple[kinds.Label, ...]:
        """Return a LABEL instruction for each --label; they are appended to the target stage."""
        return tuple(
            kinds.Label(
                text=f"LABEL {name}={value}",
                where=SourceRange(0, 0),
                pairs=((name, value),),
                literal=True,
            )
            for name, value in sorted(self._spec.labels.items())
        )


class _StageBuild:
    """One stage. `number` counts the steps before it."""

    def __init__(
        self,
        shared: _SharedState,
        stage: DockerfileStage,
        number: int,
        emit: Emit,
        *labels: kinds.Label,
    ) -> None:
        self.stage = stage
        self.emit = emit
        self.base = ImageState()
        self._shared = shared
        self._number = number
        self._instructions = (*stage.instructions, *labels)
        self._steps: list[StepLocation] = []  # of the chain's vertices

    async def run(self) -> ImageState:
        """Resolve the base, lower and solve all instructions, and return the final image.

        The base's ONBUILD triggers come first. Sets `base`. Raises InvalidArgument if the stage
        produces no image (only `FROM scratch`).
        """
        shared = self._shared
        stage = self.stage
        self.emit(self._count_step(stage.base))
        base = shared.sources.resolve_base(stage)
        self.base = state = require_state(await shared.solver.solve(base, self.emit))
        self._check_platform(stage, state)
        lowering = Lowering(base, state.spec, shared.open_scope(stage), shared.tools)
        if not self._lower_triggers(lowering, state.spec.config.OnBuild or ()):
            self.emit(progress.StepResult(state.identity))
        for instruction in self._instructions:
            lowering.label = self._count_step(instruction)
            self._lower(lowering, instruction)
            if self._number % STEPS_PER_YIELD == 0:
                await asyncio.sleep(0)
        for other in {other: None for vertex in lowering.chain for other in vertex.inputs[1:]}:
            shared.solve_early(other)
        use_cache = not {stage.name, str(stage.index)} & shared.spec.no_cache_stages
        await shared.solver.solve_chain(lowering.chain, self._steps, self.emit, use_cache=use_cache)
        state = require_state(await shared.solver.solve(lowering.last, self.emit))
        if state.image is None:
            raise InvalidArgument("No image was generated. Is your Dockerfile empty?")
        return state

    def _warn(self, rule: LintRule, where: SourceRange, *message_args: object) -> None:
        """Emit a build-time lint warning if its rule is enabled."""
        checks = select_rules(self._shared.spec.dockerfile, self._shared.spec.build_args)
        if checks.is_enabled(rule):
            self.emit(make_lint_event(make_warning(rule, where, *message_args)))

    def _check_platform(self, stage: DockerfileStage, state: ImageState) -> None:
        """Warn if the base image has another OS or architecture, unless FROM has `--platform`."""
        image = state.image
        if image is None or stage.base.platform or not image.spec.architecture:
            return
        image_platform = image.spec.platform
        expected = self._shared.tools.platform
        if (image_platform.os, image_platform.architecture) != (expected.os, expected.architecture):
            name = self._shared.bases[stage.index]
            rule = LintRule.InvalidBaseImagePlatform
            self._warn(rule, stage.base.where, name, image_platform, expected)

    def _count_step(self, instruction: kinds.Instruction) -> StepStarted:
        """Advance the step counter and return the instruction's progress label."""
        self._number += 1
        return self._shared.make_label(self._number, instruction)

    def _lower(
        self, lowering: Lowering, instruction: kinds.Instruction, *, triggered: bool = False
    ) -> None:
        """Add an instruction's vertices to the stage; `triggered` means it is from ONBUILD.

        Warns of undefined variables, records the step's location for the cache, and starts a stage
        that only a trigger names. On failure, emits the step's label before raising.
        """
        index = self.stage.index
        shared = self._shared

        def find_source(name: str) -> Vertex:
            vertex = shared.sources.resolve_source(name, index, triggered=triggered)
            if triggered and isinstance(vertex.op, StageResultOp):
                shared.start_stage(shared.sources.stage_results.index(vertex.op))
            return vertex

        try:
            lower(lowering, instruction, find_source)
        except SampanError:
            if lowering.label is not None:  # identify the failed step
                self.emit(lowering.label)
            raise
        for name, suggestion in lowering.take_undefined():
            if instruction.where.first_line:
                self._warn(LintRule.UndefinedVar, instruction.where, name, suggestion)
        step = StepLocation(
            build=f"{shared.spec.name}\0{shared.spec.filename}",
            stage=self.stage.name or str(index),
            index=len(self._steps),
            text=instruction.text,
            base=shared.bases[index],
            arguments=dict(lowering.scope.values),
        )
        self._steps += [step] * (len(lowering.chain) - len(self._steps))

    def _lower_triggers(self, lowering: Lowering, triggers: Sequence[str]) -> bool:
        """Lower the base's ONBUILD triggers, without step lines; return whether there were any.

        Emits TriggersStarted with their number. Only the last trigger shows its result.
        """
        if triggers:
            self.emit(progress.TriggersStarted(len(triggers)))
        for number, trigger in enumerate(triggers, 1):
            lowering.label = None
            lowering.shows_result = number == len(triggers)
            self._lower(lowering, parse_trigger(trigger), triggered=True)
        lowering.shows_result = True
        return bool(triggers)
