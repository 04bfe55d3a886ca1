from types import SimpleNamespace

import pytest

from sampan.engine.events import EventLog
from sampan.engine.volumes import Volumes
from sampan.errors import Conflict, NotFound
from sampan.lib.concurrency.workers import Workers
from sampan.store.metadata import Documents
from sampan.volumes.store import VolumeStore
from sampan.wire.filters import parse
from sampan.wire.volumes import VolumeCreate


@pytest.fixture
def used():
    """The containers of each volume."""
    return {}


@pytest.fixture
def volumes(tmp_path, database, used):
    store = VolumeStore(documents=Documents(database, "volume"), root=tmp_path / "volumes")
    users = SimpleNamespace(map_volume_users=lambda: used)
    return Volumes(store=store, users=users, events=EventLog(), workers=Workers())


async def test_the_create_event_is_emitted_once(volumes):
    for _ in range(2):
        view = await volumes.create(VolumeCreate(Name="data", Labels={"a": "1"}))
        assert (view.Name, view.Labels, view.Scope) == ("data", {"a": "1"}, "local")
    assert [event.action for event in volumes.events.list_history(0)] == ["create"]


async def test_used_volumes_are_not_removed(volumes, used):
    await volumes.create(VolumeCreate(Name="data"))
    used["data"] = ["c1"]
    with pytest.raises(Conflict, match=r"remove data: volume is in use - \[c1\]"):
        await volumes.remove("data")
    used.clear()
    await volumes.remove("data")
    with pytest.raises(NotFound):
        await volumes.remove("data")
    await volumes.remove("data", force=True)


async def test_a_volume_is_retained_while_its_container_is_being_created(volumes):
    with volumes.hold("data"):
        await volumes.ensure("data")
        with pytest.raises(Conflict, match="volume is in use"):
            await volumes.remove("data", force=True)
        assert (await volumes.prune(parse('{"all": ["1"]}'))).VolumesDeleted == []
    await volumes.remove("data")


async def test_prune_removes_only_unused_anonymous_volumes(volumes, used):
    anonymous = await volumes.create(VolumeCreate())
    busy = await volumes.create(VolumeCreate())
    await volumes.create(VolumeCreate(Name="named"))
    share = {"type": "nfs", "device": ":/srv", "o": "addr=192.0.2.1"}
    await volumes.create(VolumeCreate(Name="share", DriverOpts=share))
    used[busy.Name] = ["c1"]
    pruned = await volumes.prune(parse(None))
    assert pruned.VolumesDeleted == [anonymous.Name]
    pruned = await volumes.prune(parse('{"all":["1"]}'))
    assert pruned.VolumesDeleted == ["named"]


async def test_list_filters(volumes, used):
    async def names(text):
        return [view.Name for view in (await volumes.list(parse(text))).Volumes]

    await volumes.create(VolumeCreate(Name="one", Labels={"k": "v"}))
    await volumes.create(VolumeCreate(Name="two"))
    used["two"] = ["c1"]
    assert await names('{"label":["k=v"]}') == ["one"]
    assert await names('{"dangling":["true"]}') == ["one"]
    assert await names('{"dangling":["false"]}') == ["two"]
    assert await names('{"name":["tw"]}') == ["two"]
