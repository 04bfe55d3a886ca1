"""Images between users, the trash and the collector, on real stores."""

import random

import pytest

from sampan.engine.trash.rules import TrashEntry
from sampan.errors import Conflict
from sampan.lib.go import gotime
from sampan.oci.digest import sha256_of
from sampan.oci.reference import parse_reference
from sampan.store.image_uses import ImageUses
from sampan.wire.filters import Filters
from support.stores import ImageEngine

ALL = Filters({"dangling": ("false",)})


@pytest.fixture
def engine(tmp_path):
    engine = ImageEngine(tmp_path)
    yield engine
    engine.database.close()


async def remove_container(engine, name, image):
    entry = TrashEntry(
        id=name,
        kind="container",
        name=name,
        created_ns=0,
        removed_ns=gotime.now_ns(),
        client=name,
        images=(image.id,),
    )
    async with engine.trash.receiving({entry: b"{}"}):
        return entry


def dump(engine):
    tables = ("images", "image_refs", "image_digests", "image_members")
    return [sorted(engine.database.query(f"SELECT * FROM {table}")) for table in tables]


async def test_a_pruned_image_is_counted_and_deleted_with_its_last_entry(engine):
    image = await engine.add("app:1", {"file": bytes(100_000)})
    first, last = [await remove_container(engine, name, image) for name in ("first", "last")]
    assert (await engine.pruner.prune(ALL)).SpaceReclaimed == 100_000
    assert await engine.listing.list(all_=True) == []
    sizes = engine.trash.measure([first, last])
    assert (sizes["first"], sizes["last"] > 200_000) == (0, True)
    assert engine.trash.measure([last]) == {"last": 0}
    engine.sweeper.delete([last], "test")
    assert engine.leftovers()["layers"]
    engine.sweeper.delete([first], "test")
    assert not any(engine.leftovers().values())


async def test_a_reassigned_tag_is_not_moved_back(engine):
    old = engine.tag(await engine.add("app:1", {"file": b"old"}), "also")
    entry = await remove_container(engine, "web", old)
    await engine.pruner.prune(ALL)
    new = await engine.add("app:1", {"file": b"new"})
    engine.sweeper.restore_images(entry)
    assert (engine.images.resolve("app:1").id, engine.images.resolve("also").id) == (new.id, old.id)
    assert engine.images.pruned.read_all() == {}


@pytest.mark.parametrize("needed", [0, 1])
async def test_all_platforms_are_restored_with_names_and_digests(engine, needed):
    images = [engine.image((text, 1)) for text in "ab"]
    members = {sha256_of(image.id.encode()): image.id for image in images}
    top = engine.content.put(b"{}").digest
    engine.images.publish(
        top, members, tags=[parse_reference("both")], repositories=["example.org/a"]
    )
    entry = await remove_container(engine, "web", images[needed])
    before = dump(engine), engine.leftovers()
    await engine.pruner.prune(ALL)
    assert not any(dump(engine))
    engine.sweeper.restore_images(entry)
    assert (dump(engine), engine.leftovers()) == before


async def test_names_survive_a_prune_in_two_rounds(engine):
    base = engine.tag(engine.image(("base", 1)), "base")
    engine.users.use(engine.tag(engine.image(("top", 1), parent=base), "top"), "running")
    entry = await remove_container(engine, "web", base)
    await engine.pruner.prune(ALL)
    engine.users.by_image.clear()
    await engine.pruner.prune(ALL)
    assert engine.images.list() == []
    engine.sweeper.restore_images(entry)
    assert engine.images.resolve("base").tagged_ns > 0


async def test_rmi_is_final_for_an_image_that_was_pruned_and_added_again(engine):
    await remove_container(engine, "web", engine.tag(engine.image(("a", 1)), "app"))
    await engine.pruner.prune(ALL)
    engine.tag(engine.image(("a", 1)), "app")
    await engine.remover.remove("app")
    assert engine.trash.list_entries() == []
    assert not any(engine.leftovers().values())


async def test_older_images_of_the_history_are_retained_as_far_as_they_fit(engine):
    images = [await engine.add(f"app:{ago}", {str(ago): bytes(100_000)}) for ago in range(4)]
    engine.spared.map_replaced = lambda: {image.id: ago for ago, image in enumerate(images)}
    for max_bytes, kept in ((500_000, 3), (0, 1)):
        engine.spared.measure_max_bytes = lambda most=max_bytes: most
        await engine.pruner.prune(ALL)
        assert engine.images.list_ids() == {image.id for image in images[:kept]}


@pytest.mark.parametrize("seed", range(3))
async def test_a_removal_frees_exactly_what_a_full_garbage_collection_would(engine, seed):
    chance = random.Random(seed)
    for _ in range(50):
        images = engine.images.list()
        name = chance.choice("xyz")
        action = chance.choice(("import", "child", "publish", "rmi", "rmi")) if images else "import"
        if action == "import":
            await engine.add(f"{name}:latest", {"file": chance.choice((b"a", b"b"))})
        elif action == "child":
            engine.image((chance.choice("ab"), 1), parent=chance.choice(images))
        elif action == "publish":
            top = engine.content.put(chance.randbytes(4)).digest
            image = chance.choice(images)
            engine.images.publish(top, {top: image.id}, tags=[parse_reference(name)])
            engine.images.uses.release()  # else it may come and go unseen, until a prune
        else:
            try:
                await engine.remover.remove(chance.choice(images).id, force=True)
            except Conflict:
                continue
            left = engine.leftovers()
            engine.garbage.collect()
            assert engine.leftovers() == left
            for image in engine.images.list():
                assert engine.content.has(image.id)
                assert engine.snapshots.exists(image.chain_id)
    counted = engine.images.uses
    counted.release()
    fresh = ImageUses(engine.database, engine.images, engine.images.root_manifests)
    fresh.release()
    for name in ("_counts", "_owned_counts", "_visible", "_by_last_part", "_unowned"):
        assert getattr(fresh, name) == getattr(counted, name)
