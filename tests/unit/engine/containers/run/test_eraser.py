import asyncio
from contextlib import closing

from sampan.engine.containers.io.attach_hub import AttachHub
from sampan.engine.containers.live import Background, LiveContainers
from sampan.engine.containers.paths import ContainerPaths
from sampan.engine.containers.record import MountPoint
from sampan.engine.containers.registry import ContainerRegistry
from sampan.engine.containers.run.eraser import Eraser
from sampan.engine.events import EventLog
from sampan.engine.volumes import Volumes
from sampan.lib.concurrency.workers import Workers
from sampan.store.metadata import Database, Documents
from sampan.volumes.store import VolumeStore
from unit.engine.containers.samples import container


class NoFiles:
    async def remove(self, _identifier):
        return


def test_a_volume_stays_for_a_container_that_is_just_being_made(tmp_path):
    async def scenario(database):
        workers, events = Workers(), EventLog()
        registry = ContainerRegistry(documents=Documents(database, "container"), workers=workers)
        store = VolumeStore(documents=Documents(database, "volume"), root=tmp_path / "volumes")
        volumes = Volumes(store=store, users=registry, events=events, workers=workers)
        eraser = Eraser(
            registry=registry,
            live=LiveContainers(),
            background=Background(),
            hub=AttachHub(),
            rootfs=NoFiles(),
            volumes=volumes,
            paths=ContainerPaths(data_root=tmp_path, exec_root=tmp_path),
            events=events,
            workers=workers,
        )
        names = [(await volumes.ensure(None, owner="first")).name for _ in range(2)]
        points = tuple(MountPoint("volume", f"/{name}", name=name, own=True) for name in names)
        first = container(mounts=points)
        await registry.add(first)
        with volumes.held(names[0]):  # `docker run --volumes-from first` isn't done yet
            await eraser.erase(first, volumes=True)
        store.sweep((), ())  # the next start of the daemon
        assert [volume.name for volume in store.list()] == [names[0]]
        assert [one.actor_id for one in events.history(0) if one.action == "destroy"][1:] == [
            names[1]
        ]

    with closing(Database(tmp_path / "db")) as database:
        asyncio.run(scenario(database))
