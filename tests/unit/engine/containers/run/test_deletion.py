from unittest.mock import AsyncMock

from sampan.engine.containers.io.attach_hub import AttachHub
from sampan.engine.containers.record import MountPoint
from sampan.engine.containers.run.deletion import ContainerDeleter
from sampan.engine.trash.container_trash import ContainerTrashAdapter
from sampan.engine.volumes import Volumes
from sampan.lib.concurrency.workers import Workers
from sampan.store.metadata import Documents
from sampan.volumes.store import VolumeStore
from unit.engine.containers.samples import container


async def test_a_volume_is_retained_for_a_container_being_created(
    tmp_path, database, registry, shared
):
    events = shared["events"]
    store = VolumeStore(documents=Documents(database, "volume"), root=tmp_path / "volumes")
    volumes = Volumes(store=store, users=registry, events=events, workers=Workers())
    keeper = ContainerTrashAdapter(**shared, trash=None, volumes=volumes)
    eraser = ContainerDeleter(
        **shared, hub=AttachHub(), rootfs=AsyncMock(), volumes=volumes, trash=keeper
    )
    names = [(await volumes.ensure(None, owner="first")).name for _ in range(2)]
    points = tuple(MountPoint("volume", f"/{name}", name=name, is_anonymous=True) for name in names)
    first = container(mounts=points)
    await registry.add(first)
    with volumes.hold(names[0]):  # `docker run --volumes-from first` isn't done yet
        await eraser.delete(first, volumes=True)
    store.sweep((), ())  # the next start of the daemon
    assert [volume.name for volume in store.list()] == [names[0]]
    destroyed = [event.actor_id for event in events.list_history(0) if event.action == "destroy"]
    assert destroyed[1:] == [names[1]]
