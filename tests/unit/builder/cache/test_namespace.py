"""Steps of one space are nobody else's."""

from contextlib import nullcontext

from msgspec.structs import replace

from sampan.builder.cache.keys import StepLocation, make_cache_key
from sampan.builder.cache.namespace import NamespacedCache, get_cache_namespace
from sampan.builder.cache.records import SolvedStep
from sampan.builder.progress import ChangedInput, MissReason

STEP = StepLocation(text="RUN x", stage="0", index=1)
KEY = replace(make_cache_key("exec", "sha256:base", argv=["x"]), layer_key="apart")


class Remembering:
    """A cache of no more than names."""

    def __init__(self):
        self.made = []

    async def find(self, key, step):
        return next(
            (record.result for record in self.made if record.key.digest == key.digest), None
        )

    async def find_layer(self, layer_key):
        return next(
            (record.result for record in self.made if record.key.layer_key == layer_key), None
        )

    async def explain_miss(self, key, step):
        known = any(
            set(record.step.lookup_keys()) & set(step.lookup_keys()) for record in self.made
        )
        return (MissReason(ChangedInput.BASE if known else ChangedInput.NEVER_CACHED),)

    async def record(self, made):
        self.made += made

    def track_build(self):
        return nullcontext()


async def test_a_cache_namespace_finds_only_its_own_steps():
    shared = Remembering()
    alice, again, bob = (NamespacedCache(shared, name) for name in ("alice", "alice", "bob"))
    await alice.record([SolvedStep(KEY, STEP, "hers")])
    assert await again.find(KEY, STEP) == await again.find_layer("apart") == "hers"
    assert await again.explain_miss(KEY, STEP) == (MissReason(ChangedInput.BASE),)
    for other in (bob, shared):
        assert await other.find(KEY, STEP) is None
        assert await other.find_layer("apart") is None
        assert await other.explain_miss(KEY, STEP) == (MissReason(ChangedInput.NEVER_CACHED),), (
            "nor what it was like"
        )
    await shared.record([SolvedStep(KEY, STEP, "everybody's")])
    assert await bob.find(KEY, STEP) is None


def test_the_cache_namespace_also_separates_cache_mounts():
    assert get_cache_namespace({"BUILDKIT_CACHE_MOUNT_NS": "x"}) == "x"
    assert get_cache_namespace({"BUILDKIT_CACHE_MOUNT_NS": None}) == get_cache_namespace({}) == ""
