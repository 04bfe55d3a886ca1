import asyncio
from functools import partial
from statistics import mode
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from sampan.engine.containers import transitions
from sampan.engine.containers.record import MountPoint
from sampan.engine.containers.registry import (
    AmbiguousId,
    ContainerBusy,
    ContainerNameTaken,
    NoSuchContainer,
)
from sampan.lib.concurrency.workers import Workers
from sampan.store.metadata import Documents
from unit.engine.containers.samples import container


async def reopen(first):
    registry = type(first)(documents=first._documents, workers=Workers())
    await registry.load()
    return registry


async def added(registry, name="box"):
    stored = container(name)
    registry.reserve(name, stored.id)
    await registry.add(stored)
    return stored


async def test_containers_are_found_by_id_name_and_prefix(registry):
    stored = await added(registry)
    for text in (stored.id, "box", "/box", stored.id[:8]):
        assert registry.get(text) is stored
    with pytest.raises(NoSuchContainer, match="No such container: nope"):
        registry.get("nope")
    for number in range(17):
        await added(registry, f"b{number}")
    twice = mode(other.id[0] for other in registry.list())
    with pytest.raises(AmbiguousId, match="Multiple IDs found with provided prefix"):
        registry.get(twice)


async def test_a_name_has_one_holder_until_it_is_removed(registry):
    stored = await added(registry)
    with pytest.raises(ContainerNameTaken, match=f'name "/box" is already in use .* "{stored.id}"'):
        registry.reserve("box", container().id)
    with pytest.raises(ZeroDivisionError), registry.reserve_name_or_undo("other", container().id):
        raise ZeroDivisionError
    assert not registry.is_taken("other")
    await registry.remove(stored.id)
    assert not registry.is_taken("box")


async def test_committed_changes_survive_and_unsaved_ones_do_not(registry):
    stored = await added(registry)
    await registry.update(stored.id, partial(transitions.set_name, name="new"))
    await registry.update_in_memory(stored.id, partial(transitions.set_paused, value=True))
    assert registry.get(stored.id).state.paused
    again = await reopen(registry)
    assert again.get(stored.id).name == "new"
    assert not again.get(stored.id).state.paused


async def test_a_container_about_to_be_removed_is_saved_without_a_sync(registry, monkeypatch):
    unsynced = Mock(wraps=registry._documents.put_unsynced)
    monkeypatch.setattr(Documents, "put_unsynced", unsynced)
    stored = await added(registry)
    other = await added(registry, "other")
    with registry.skip_fsync(stored.id):
        await registry.update(stored.id, transitions.mark_stop_requested)
        await registry.update(other.id, transitions.mark_stop_requested)
    await registry.update(stored.id, partial(transitions.set_name, name="new"))
    again = (await reopen(registry)).get(stored.id)
    assert (again.state.manually_stopped, again.name) == (True, "new")
    assert [call.args[0] for call in unsynced.call_args_list] == [stored.id]


async def test_concurrent_updates_do_not_lose_each_other(registry):
    stored = await added(registry)
    await asyncio.gather(
        *(registry.update(stored.id, partial(_count, by=1)) for _ in range(20)),
        registry.update(stored.id, partial(transitions.set_paused, value=True)),
    )
    assert registry.get(stored.id).restart_count == 20
    assert registry.get(stored.id).state.paused


def _count(stored, by):
    return replace(stored, restart_count=stored.restart_count + by)


async def test_a_removed_container_can_not_be_changed(registry):
    stored = await added(registry)
    await registry.remove(stored.id)
    with pytest.raises(NoSuchContainer):
        await registry.update(stored.id, transitions.mark_stop_requested)
    assert (await reopen(registry)).list() == []


async def test_waiting_for_a_hanging_start_times_out(registry):
    stored = await added(registry)
    async with registry.lock(stored.id):
        with pytest.raises(ContainerBusy, match="still being started or removed"):
            async with registry.lock_with_timeout(stored.id, 0.01):
                pass
    async with registry.lock_with_timeout(stored.id, 0.01):
        pass


async def test_users_of_an_image_follow_every_change(registry):
    first = await added(registry, "a")
    second = await added(registry, "b")
    assert {stored.id for stored in registry.list_image_users(first.image_id)} == {
        first.id,
        second.id,
    }
    mounted = MountPoint(type="image", source="x", destination="/x", image_id="sha256:other")
    await registry.update(second.id, lambda stored: replace(stored, mounts=(mounted,)))
    assert [stored.id for stored in registry.list_image_users("sha256:other")] == [second.id]
    third = await added(registry, "c")
    await registry.remove(first.id)
    assert {stored.id for stored in registry.list_image_users(first.image_id)} == {
        second.id,
        third.id,
    }


async def test_usage_of_many_images_is_computed_in_one_pass_over_the_containers(registry):
    for number in range(50):
        await added(registry, f"c{number}")
    registry._records = records = CountingDict(registry._records)
    for number in range(100):
        assert registry.list_image_users(f"sha256:{number}") == []
    assert records.walks == 1


class CountingDict(dict):
    walks = 0

    def values(self):
        self.walks += 1
        return super().values()


async def test_the_history_index_follows_changes_and_removals(registry):
    first = await added(registry, "a")
    second = await added(registry, "b")
    assert registry.list_by_history_key(second.history_key) == [second]
    moved = await registry.update(
        second.id, lambda stored: replace(stored, lineage=first.history_key)
    )
    assert registry.list_by_history_key(second.history_key) == []
    assert registry.list_by_history_key(first.history_key) == [first, moved]
    await registry.remove(first.id)
    assert registry.list_by_history_key(first.history_key) == [moved]
