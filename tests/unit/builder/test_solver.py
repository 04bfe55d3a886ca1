"""The solver: once per vertex, cache before work, progress in order."""

import asyncio

import pytest
from msgspec import Struct
from msgspec.structs import replace

from sampan.builder import progress
from sampan.builder.cache.keys import make_cache_key
from sampan.builder.graph import Vertex
from sampan.builder.solver import Solver
from sampan.errors import NotFound

NEVER = progress.MissReason(progress.ChangedInput.NEVER_CACHED)


class Made(Struct, frozen=True):
    identity: str


class FakeOp(Struct, eq=False):
    name: str
    failure: Exception | None = None
    cached: bool = True
    runs: int = 0

    async def key(self, inputs):
        below = ",".join(step_input.identity for step_input in inputs)
        return make_cache_key(self.name, below) if self.cached else None

    async def run(self, inputs, emit):
        self.runs += 1
        await asyncio.sleep(0)
        if self.failure is not None:
            raise self.failure
        return Made(f"made:{self.name}")


class FakeCache:
    def __init__(self):
        self.known = {}

    async def find(self, key, step):
        return self.known.get(key.digest)

    async def find_layer(self, apart):
        return self.known.get(apart)

    async def explain_miss(self, key, step):
        return (NEVER,)

    async def record(self, made):
        for step_record in made:
            if step_record.key.layer_key:
                self.known[step_record.key.layer_key] = f"layer of {step_record.result.identity}"
            self.known[step_record.key.digest] = step_record.result


class Events(list):
    def __call__(self, event):
        self.append(event)

    async def ready(self):
        return None


async def build(cache, vertex, *, use_cache=True):
    """Return the result's identity, and what was told."""
    solver = Solver(cache, use_cache=use_cache)
    events = Events()
    try:
        return (await solver.solve(vertex, events)).identity, events
    finally:
        await solver.save()


async def test_solves_inputs_first_and_each_once():
    base = Vertex(FakeOp("base"))
    top = Vertex(FakeOp("top"), (Vertex(FakeOp("left"), (base,)), base))
    assert (await build(FakeCache(), top))[0] == "made:top"
    assert base.op.runs == 1


async def test_a_second_build_uses_the_cache_and_reports_it():
    cache = FakeCache()
    vertex = Vertex(FakeOp("a"), label=progress.StepStarted(1, 1, "A"))
    for told in (progress.CacheMissed((NEVER,)), progress.CacheUsed()):
        _, events = await build(cache, vertex)
        assert events == [progress.StepStarted(1, 1, "A"), told, progress.StepResult("made:a")]
    assert vertex.op.runs == 1


async def test_without_cache_everything_is_made_and_recorded():
    cache = FakeCache()
    cache.known[make_cache_key("a", "").digest] = Made("old")
    await build(cache, Vertex(FakeOp("a")), use_cache=False)
    assert list(cache.known.values()) == [Made("made:a")]


async def test_a_failure_keeps_earlier_results_except_for_ops_without_a_cache_key():
    cache = FakeCache()
    below = (Vertex(FakeOp("good")), Vertex(FakeOp("source", cached=False)))
    with pytest.raises(ValueError, match="x"):
        await build(cache, Vertex(FakeOp("bad", failure=ValueError("x")), below))
    assert list(cache.known.values()) == [Made("made:good")]


async def test_one_stage_can_be_rebuilt():
    cache = FakeCache()
    vertex = Vertex(FakeOp("a"))
    events = Events()
    await build(cache, vertex)
    await Solver(cache, use_cache=True).solve(vertex, events, use_cache=False)
    assert vertex.op.runs == 2
    assert progress.CacheMissed((progress.MissReason(progress.ChangedInput.NO_CACHE),)) in events


async def test_concurrent_solvers_of_one_vertex_share_the_work():
    op = FakeOp("shared")
    vertex = Vertex(op)
    solver = Solver(FakeCache(), use_cache=True)
    await asyncio.gather(solver.solve(vertex, Events()), solver.solve(vertex, Events()))
    assert op.runs == 1


class TalkingOp(FakeOp):
    async def run(self, inputs, emit):
        emit(progress.UserNotice("pulling"))
        return await super().run(inputs, emit)


async def test_an_early_input_is_solved_once_and_reported_within_the_step_that_needs_it():
    op = TalkingOp("source", cached=False)
    source = Vertex(op, shows_result=False)
    step = Vertex(
        FakeOp("copy"), (Vertex(FakeOp("base")), source), progress.StepStarted(1, 1, "COPY")
    )
    events = Events()
    solver = Solver(FakeCache(), use_cache=True)
    await solver.solve_early(source)
    assert events == []
    await solver.solve(step, events)
    assert op.runs == 1
    told = events.index(progress.UserNotice("pulling"))
    assert events.index(progress.StepStarted(1, 1, "COPY")) < told


async def test_an_early_failure_is_reported_to_the_requester():
    source = Vertex(FakeOp("source", failure=ValueError("gone")))
    solver = Solver(FakeCache(), use_cache=True)
    await solver.solve_early(source)
    with pytest.raises(ValueError, match="gone"):
        await solver.solve(source, Events())


class LinkedOp(FakeOp):
    """Its layer is the same on every base; `gone`: it's removed before it is used."""

    gone: bool = False

    async def key(self, inputs):
        return replace(await super().key(inputs), layer_key="apart")

    async def apply_layer(self, inputs, layer):
        if self.gone:
            raise NotFound("layer")
        return Made(f"{layer} on {inputs[0].identity}")


@pytest.mark.parametrize("gone", [False, True])
async def test_a_layer_built_on_another_base_is_rebased(gone):
    cache = FakeCache()
    op = LinkedOp("copy")

    async def build_on(base):
        made, events = await build(cache, Vertex(op, (Vertex(FakeOp(base, cached=False)),)))
        return made, progress.CacheUsed() in events

    assert await build_on("one") == ("made:copy", False)
    op.gone = gone
    expected = ("made:copy", False) if gone else ("layer of made:copy on made:two", True)
    assert await build_on("two") == expected
    op.gone = True
    assert await build_on("two") == (expected[0], True)  # by its own key
