"""Solves vertices: inputs first, then the cache, then the operation.

    solve(vertex)     its first input -> "started" -> the other inputs -> key -> cache or operation

Vertices are solved on demand and only once, even with concurrent callers. Independent stages are
solved concurrently. `save` records all new results in the cache in one write.

A step's secondary inputs do not wait for the preceding steps: `solve_early` starts them. Their
events are buffered until the step starts.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress

from sampan.builder import progress
from sampan.builder.cache.keys import CacheKey, StepLocation
from sampan.builder.cache.records import SolvedStep, StepCache
from sampan.builder.graph import LayerOp, Operation, Vertex
from sampan.builder.progress import BuildEmit, ChangedInput, Emit, MissReason
from sampan.builder.results import VertexResult
from sampan.errors import NotFound, SampanError
from sampan.lib.concurrency.tasks import TaskGroup
from sampan.lib.concurrency.workers import shield

STEPS_PER_YIELD = 16  # then a long stage yields to the event loop
_NO_LOCATION = StepLocation()


class Solver:
    """Solves the vertices of one build. Without `use_cache` every step runs, and is recorded."""

    def __init__(self, cache: StepCache, *, use_cache: bool) -> None:
        self._cache = cache
        self._use_cache = use_cache
        self._solved: dict[Vertex, asyncio.Future[VertexResult]] = {}
        self._early_emits: dict[Vertex, _BufferedEmit] = {}
        self._unsaved: list[SolvedStep] = []
        self.steps: list[SolvedStep] = []  # all steps with a key, cached or executed

    async def solve(
        self,
        vertex: Vertex,
        emit: Emit,
        step: StepLocation = _NO_LOCATION,
        *,
        use_cache: bool = True,
    ) -> VertexResult:
        """Return a vertex's result, from the cache or by running it; each vertex is solved once.

        Later callers share its result or error. The first also gets the buffered events of a vertex
        that was solved early. `step` is its location in the Dockerfile.
        """
        future = self._solved.get(vertex)
        if future is not None:
            if vertex in self._early_emits:
                self._early_emits[vertex].release(emit)
            return await shield(future)
        return await self._solve_once(vertex, emit, step, use_cache=use_cache)

    async def solve_chain(
        self, chain: Sequence[Vertex], steps: Sequence[StepLocation], emit: Emit, *, use_cache: bool
    ) -> None:
        """Solve the vertices of a stage in order; the cache is read once for all of them."""
        with await self._cache.prefetch(steps if use_cache and self._use_cache else ()):
            for number, (vertex, step) in enumerate(zip(chain, steps, strict=True), 1):
                await self.solve(vertex, emit, step, use_cache=use_cache)
                if number % STEPS_PER_YIELD == 0:
                    await asyncio.sleep(0)

    async def solve_early(self, vertex: Vertex) -> None:
        """Solve a vertex early; its events and its failure go to the first caller of `solve`."""
        if vertex not in self._solved:
            buffered = self._early_emits[vertex] = _BufferedEmit()
            with suppress(Exception):  # the error is stored in the vertex's future
                await self._solve_once(vertex, buffered, _NO_LOCATION, use_cache=True)

    async def save(self) -> None:
        """Record in the cache the results that were made since the last call."""
        unsaved, self._unsaved = self._unsaved, []
        if unsaved:
            await self._cache.record(unsaved)

    async def _solve_once(
        self, vertex: Vertex, emit: Emit, step: StepLocation, *, use_cache: bool
    ) -> VertexResult:
        """Solve a vertex, sharing the result or error with other callers through a future."""
        future = self._solved[vertex] = asyncio.get_running_loop().create_future()
        try:
            use_cache = use_cache and vertex.use_cache and self._use_cache
            result = await self._solve(vertex, emit, step, use_cache=use_cache)
        except BaseException as error:
            if isinstance(error, asyncio.CancelledError):
                future.cancel()
            else:
                future.set_exception(error)
                future.exception()  # mark as retrieved: there may be no other waiter
            raise
        future.set_result(result)
        return result

    async def _solve(
        self, vertex: Vertex, emit: Emit, step: StepLocation, *, use_cache: bool
    ) -> VertexResult:
        """Solve the vertex's inputs, then take its result from the cache or run it.

        On a miss, a layer cached on another base is tried before running. Emits the label,
        CacheUsed or CacheMissed if the step has a key, and StepResult if `shows_result`.
        """
        inputs = [await self.solve(vertex.inputs[0], emit)] if vertex.inputs else []
        if vertex.label is not None:
            emit(vertex.label)
        for other in vertex.inputs[1:]:
            inputs.append(await self.solve(other, emit))  # noqa: PERF401 - begun already
        key = await vertex.op.key(inputs)
        result = None
        if key is not None and not use_cache:
            emit(progress.CacheMissed((MissReason(ChangedInput.NO_CACHE),)))
        elif key is not None:
            if (result := await self._cache.find(key, step)) is not None:
                self.steps.append(SolvedStep(key, step, result))
            else:
                result = await self._reuse_layer(vertex.op, inputs, key, step)
            reasons = () if result else await self._cache.explain_miss(key, step)
            emit(progress.CacheMissed(reasons) if reasons else progress.CacheUsed())
        if result is None:
            result = await vertex.op.run(inputs, emit)
            self._record_result(key, step, result)
        if vertex.shows_result:
            emit(progress.StepResult(result.identity))
        return result

    async def _reuse_layer(
        self, op: Operation, inputs: Sequence[VertexResult], key: CacheKey, step: StepLocation
    ) -> VertexResult | None:
        """Apply a layer cached on another base image, and record the result for the cache.

        Returns None if there is no such layer, it was removed, or `op` is not a LayerOp.
        """
        layer = await self._cache.find_layer(key.layer_key) if key.layer_key else None
        if layer is None or not isinstance(op, LayerOp):
            return None
        try:
            result = await op.apply_layer(inputs, layer)
        except NotFound:
            return None
        self._record_result(key, step, result)
        return result

    def _record_result(
        self, key: CacheKey | None, step: StepLocation, result: VertexResult
    ) -> None:
        """Remember a newly made result for the cache, unless the step has no key."""
        if key is not None:
            solved = SolvedStep(key, step, result)
            self.steps.append(solved)
            self._unsaved.append(solved)


class _BufferedEmit:
    """Buffers the events of an early input until `release`, then forwards them."""

    def __init__(self) -> None:
        self._buffer: list[progress.Event] = []
        self._emit: Emit | None = None

    def __call__(self, event: progress.Event) -> None:
        if self._emit is None:
            self._buffer.append(event)
        else:
            self._emit(event)

    async def ready(self) -> None:
        """Wait while the events' reader is behind; return at once before `release`."""
        if self._emit is not None:
            await self._emit.ready()

    def release(self, emit: Emit) -> None:
        """Send the buffered events to `emit`, and forward later events directly."""
        if self._emit is None:
            self._emit = emit
            events, self._buffer = self._buffer, []
            for event in events:
                emit(event)


async def solve_concurrently(
    solver: Solver, last: Vertex, emit: BuildEmit, failed: list[Vertex]
) -> VertexResult:
    """Solve `last` and its inputs concurrently, in dependency order, and return its result.

    The first failure cancels the others and is raised; its vertex is the first in `failed`.
    """
    tasks = []
    try:
        async with TaskGroup() as group:
            for number, vertex in enumerate(_sort_topologically(last)):
                tasks.append(
                    group.create_task(_solve_and_report(solver, vertex, emit.stage(number), failed))
                )
    except BaseExceptionGroup as errors:
        raise errors.exceptions[0] from None
    return tasks[-1].result()


async def _solve_and_report(
    solver: Solver, vertex: Vertex, emit: Emit, failed: list[Vertex]
) -> VertexResult:
    """Solve a vertex; on a SampanError emit StepFailed, add the vertex to `failed` and raise.

    Cancellation emits StepFailed with `cancelled`, and does not add the vertex.
    """
    try:
        return await solver.solve(vertex, emit)
    except asyncio.CancelledError:
        emit(progress.StepFailed("", cancelled=True))
        raise
    except SampanError as error:
        failed.append(vertex)
        emit(progress.StepFailed(error.message))
        raise


def _sort_topologically(last: Vertex) -> list[Vertex]:
    """Return `last` and its inputs in topological order; iterative, as graphs may be deep."""
    ordered: dict[Vertex, None] = {}
    pending = [(last, False)]
    while pending:
        vertex, is_ready = pending.pop()
        if is_ready:
            ordered.setdefault(vertex)
        elif vertex not in ordered:
            pending.append((vertex, True))
            pending += [(step_input, False) for step_input in reversed(vertex.inputs)]
    return list(ordered)
