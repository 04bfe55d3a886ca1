"""The build cache: what is remembered of steps, and when it may go."""

import pytest
from msgspec.structs import replace

from sampan.builder.cache.keys import StepLocation, make_cache_key
from sampan.builder.cache.records import BuildCache, CacheFrom, SolvedStep
from sampan.builder.progress import ChangedInput, MissReason
from sampan.builder.results import ImageState
from sampan.lib.concurrency.workers import Workers
from sampan.oci import image_config
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import sha256_of
from sampan.oci.image_config import History, ImageSpec, RootFS
from sampan.oci.mediatypes import DOCKER_LAYER
from sampan.oci.reference import parse_reference
from sampan.store.image_records import LocalLayer
from sampan.store.metadata import Documents


def image(images, name, parent=None):
    spec = ImageSpec(comment=name, history=(History(created_by="RUN x"),))
    config = image_config.encode(spec)
    return images.add(config, (), size_bytes=0, parent=parent, built_here=True)


STEP = StepLocation(text="RUN x", stage="0", index=1)
KEY = make_cache_key("exec", "sha256:base", argv=["x"])
LINKED = replace(KEY, layer_key="apart")


@pytest.fixture
def record(cache, images):
    """record(name, key, step) remembers a new image as the step's result, and returns it."""

    async def run(name, key=KEY, step=STEP):
        made = image(images, name)
        await cache.record([SolvedStep(key, step, ImageState(made))])
        return made

    return run


async def test_a_built_step_is_a_cache_hit_until_its_image_is_removed(cache, images, record):
    assert await cache.find(KEY, STEP) is None
    made = await record("a")
    assert await cache.find(KEY, STEP) == ImageState(made)
    images.remove(made.id)
    assert await cache.find(KEY, STEP) is None
    assert cache.list_entries() == {}


async def test_a_miss_is_explained_by_the_previous_build(cache, record):
    assert await cache.explain_miss(KEY, STEP) == (MissReason(ChangedInput.NEVER_CACHED),)
    await record("a")
    moved = make_cache_key("exec", "sha256:other", argv=["x"])
    assert await cache.explain_miss(moved, STEP) == (MissReason(ChangedInput.PARENT),)
    other = make_cache_key("exec", "sha256:base", argv=["x"], files={"f": "1"})
    assert await cache.explain_miss(other, STEP) == (MissReason(ChangedInput.FILE_ADDED, "f"),)


async def test_only_cache_records_are_trusted_and_not_image_metadata(store, cache, images):
    """CVE-2024-24557: history and parent of an image may claim anything."""
    base = image(images, "base")
    spec = ImageSpec(
        history=(History(created_by="/bin/sh -c x"),),
        container_config={"Cmd": ["/bin/sh", "-c", "x"]},
        parent=base.id,
    )
    evil = images.add(image_config.encode(spec), (), size_bytes=0, parent=base.id)
    images.tag(parse_reference("evil:latest"), evil.id)
    key = make_cache_key("exec", base.id, argv=["/bin/sh", "-c", "x"])
    assert await cache.find(key, STEP) is None
    named = CacheFrom(**store.stores, cache=cache, names=["evil"])
    assert (await named.find(key, STEP)) is None


async def test_cache_from_takes_only_steps_of_the_named_images(store, cache, images, record):
    second = make_cache_key("exec", "sha256:base", argv=["y"])
    mine = await record("mine")
    _ = await record("other", second)
    images.tag(parse_reference("mine:latest"), mine.id)
    narrow = CacheFrom(**store.stores, cache=cache, names=["mine", "absent"])
    assert (await narrow.find(KEY, STEP)).identity == mine.id
    assert (await narrow.find(second, STEP)) is None


async def test_a_cached_build_also_counts_as_the_previous_build(cache, record):
    first = make_cache_key("exec", "sha256:base", files={"f": "1"}, content="1")
    second = make_cache_key("exec", "sha256:base", files={"f": "2", "g": "1"}, content="2")
    await record("a", key=first)
    await record("b", key=second)
    assert await cache.find(first, STEP) is not None
    third = make_cache_key("exec", "sha256:base", files={"f": "3"}, content="3")
    assert (await cache.explain_miss(third, STEP)) == (MissReason(ChangedInput.FILE_CHANGED, "f"),)


async def test_use_is_counted_and_survives(cache, images, database, record):
    await record("a")
    await cache.find(KEY, STEP)
    await cache.find(KEY, STEP)
    (entry,) = cache.list_entries().values()
    assert entry.uses == 2
    again = BuildCache(Documents(database, "buildcache"), images, Workers())
    (entry,) = again.list_entries().values()
    assert entry.uses == 2


async def test_records_used_by_a_running_build_are_retained(cache, record):
    await record("a")
    with cache.track_build():
        assert await cache.find(KEY, STEP) is not None
        (entry,) = cache.list_entries().values()
        assert cache.is_in_use(entry)
        assert not cache.remove_if_unused(KEY.digest, lambda _: None)
    dropped = []
    assert cache.remove_if_unused(KEY.digest, dropped.append)
    assert [removed.image for removed in dropped] == [entry.image]
    assert await cache.find(KEY, STEP) is None


async def test_cleanup_drops_dangling_records(cache, images, database, record):
    made = await record("a")
    await record("b", make_cache_key("exec", "z"), StepLocation(text="RUN z", stage="1"))
    await cache.mark_result(made.id)
    documents = Documents(database, "buildcache")
    documents.put("f" * 64, b"sha256:of an older version")
    images.remove(made.id)
    cache.remove_dangling()
    assert len(cache.list_entries()) == 1
    assert len(documents.list_all()) == 3  # the other entry and its two places


async def test_a_layer_is_found_on_any_base_as_long_as_its_step_is_there(store, cache, images):
    diff_id = sha256_of(b"a")
    blob = Descriptor(mediaType=DOCKER_LAYER, digest=sha256_of(b"b"), size=1)
    spec = ImageSpec(rootfs=RootFS(diff_ids=(diff_id,)), history=(History(created_by="COPY"),))
    made = images.add(image_config.encode(spec), (blob,), size_bytes=1, built_here=True)
    assert await cache.find_layer("apart") is None
    await cache.record([SolvedStep(LINKED, STEP, ImageState(made))])
    assert await cache.find_layer("apart") == LocalLayer(diff_id, blob)
    images.tag(parse_reference("mine:latest"), made.id)
    assert (
        await CacheFrom(**store.stores, cache=cache, names=["mine"]).find_layer("apart") is not None
    )
    assert await CacheFrom(**store.stores, cache=cache, names=["other"]).find_layer("apart") is None
    cache.remove_dangling()
    assert await cache.find_layer("apart") == LocalLayer(diff_id, blob)
    cache.forget([LINKED.digest])
    cache.remove_dangling()
    assert await cache.find_layer("apart") is None


async def test_steps_that_were_read_ahead_are_found_without_a_thread(cache, record, monkeypatch):
    made = ImageState(await record("a"))
    with await cache.prefetch([STEP, StepLocation(text="RUN new")]):
        monkeypatch.setattr(cache, "_workers", None)
        assert not cache.remove_if_unused(KEY.digest, print)
        assert await cache.find(KEY, STEP) == made
    assert cache.list_entries()[KEY.digest].uses == 1


async def test_prefetching_does_not_count_as_use_or_revive_a_removed_image(cache, images, record):
    made = ImageState(await record("a"))
    with await cache.prefetch([STEP]):
        assert cache.list_entries()[KEY.digest].uses == 0
        images.remove(made.identity)
        assert await cache.find(KEY, STEP) is None
