from contextlib import closing

import pytest

from sampan.engine.events import EventLog
from sampan.engine.volumes import Volumes
from sampan.errors import Conflict, NotFound
from sampan.lib.concurrency.workers import Workers
from sampan.store.metadata import Database, Documents
from sampan.volumes.store import VolumeStore
from sampan.wire.filters import parse
from sampan.wire.volumes import VolumeCreate


class Users:
    def __init__(self):
        self.used: dict[str, list[str]] = {}

    def volumes_in_use(self):
        return self.used


class Kit:
    def __init__(self, root, database):
        self.users = Users()
        self.events = EventLog()
        self.volumes = Volumes(
            store=VolumeStore(documents=Documents(database, "volume"), root=root / "volumes"),
            users=self.users,
            events=self.events,
            workers=Workers(),
        )

    def actions(self):
        return [event.action for event in self.events.history(0)]


@pytest.fixture
def kit(tmp_path):
    with closing(Database(tmp_path / "db")) as database:
        yield Kit(tmp_path, database)


async def test_create_is_told_once(kit):
    for _ in range(2):
        view = await kit.volumes.create(VolumeCreate(Name="data", Labels={"a": "1"}))
        assert (view.Name, view.Labels, view.Scope) == ("data", {"a": "1"}, "local")
    assert kit.actions() == ["create"]


async def test_used_volumes_are_not_removed(kit):
    await kit.volumes.create(VolumeCreate(Name="data"))
    kit.users.used = {"data": ["c1"]}
    with pytest.raises(Conflict, match=r"remove data: volume is in use - \[c1\]"):
        await kit.volumes.remove("data")
    kit.users.used = {}
    await kit.volumes.remove("data")
    with pytest.raises(NotFound):
        await kit.volumes.remove("data")
    await kit.volumes.remove("data", force=True)


async def test_a_volume_stays_while_its_container_is_being_made(kit):
    with kit.volumes.held("data"):
        await kit.volumes.ensure("data")
        with pytest.raises(Conflict, match="volume is in use"):
            await kit.volumes.remove("data", force=True)
        assert (await kit.volumes.prune(parse('{"all": ["1"]}'))).VolumesDeleted == []
    await kit.volumes.remove("data")


async def test_prune_takes_unused_anonymous_volumes_only(kit):
    anonymous = await kit.volumes.create(VolumeCreate())
    used = await kit.volumes.create(VolumeCreate())
    await kit.volumes.create(VolumeCreate(Name="named"))
    share = {"type": "nfs", "device": ":/srv", "o": "addr=192.0.2.1"}
    await kit.volumes.create(VolumeCreate(Name="share", DriverOpts=share))
    kit.users.used = {used.Name: ["c1"]}
    pruned = await kit.volumes.prune(parse(None))
    assert pruned.VolumesDeleted == [anonymous.Name]
    pruned = await kit.volumes.prune(parse('{"all":["1"]}'))
    assert pruned.VolumesDeleted == ["named"]


async def test_list_filters(kit):
    async def names(text: str) -> list[str]:
        return [view.Name for view in (await kit.volumes.list(parse(text))).Volumes]

    await kit.volumes.create(VolumeCreate(Name="one", Labels={"k": "v"}))
    await kit.volumes.create(VolumeCreate(Name="two"))
    kit.users.used = {"two": ["c1"]}
    assert await names('{"label":["k=v"]}') == ["one"]
    assert await names('{"dangling":["true"]}') == ["one"]
    assert await names('{"dangling":["false"]}') == ["two"]
    assert await names('{"name":["tw"]}') == ["two"]
