"""The container use cases joined to the real mechanisms, without API and clients.

`world` is one engine of its own: bridge, nft table, roots. `World.reborn` is what a `kill -9` and a
new daemon are: the old engine's objects are dropped without a goodbye, a new one restores.
"""

import json
import os
import socket
import tempfile
from io import BytesIO
from pathlib import Path

import pytest

from integration.harness import busybox_rootfs
from sampan.engine.containers.create.create import Creator
from sampan.engine.containers.create.host_binds import HostBinds
from sampan.engine.containers.create.host_checks import RuntimeChecks
from sampan.engine.containers.create.image_mounts import ImageMounts
from sampan.engine.containers.create.resolve import Defaults
from sampan.engine.containers.io.attach_hub import AttachHub
from sampan.engine.containers.live import Background, LiveContainers
from sampan.engine.containers.paths import ContainerPaths
from sampan.engine.containers.registry import ContainerRegistry
from sampan.engine.containers.run.eraser import Eraser
from sampan.engine.containers.run.exits import ExitHandler
from sampan.engine.containers.run.networking import Networking
from sampan.engine.containers.run.pause import Pauser
from sampan.engine.containers.run.remove import Remover
from sampan.engine.containers.run.rename import Renamer
from sampan.engine.containers.run.restart_policy import Restarts
from sampan.engine.containers.run.restore import Restorer
from sampan.engine.containers.run.rootfs import RootFilesystems
from sampan.engine.containers.run.run_resources import RunResources
from sampan.engine.containers.run.shm import SharedMemory
from sampan.engine.containers.run.start import ContainerStarter
from sampan.engine.containers.run.stop import Stopper
from sampan.engine.containers.run.update import Updater
from sampan.engine.containers.run.volume_mounts import VolumeMounts
from sampan.engine.containers.run.wait import Waiter
from sampan.engine.containers.spec.bundle import BundleWriter
from sampan.engine.containers.spec.etc_files import EtcFiles
from sampan.engine.containers.spec.seccomp_choice import SeccompChoice
from sampan.engine.containers.spec.task import TaskFiles
from sampan.engine.containers.verb import Shared
from sampan.engine.containers.views.inspect import Inspector
from sampan.engine.containers.views.listing import Lister
from sampan.engine.events import EngineEvent, EventLog
from sampan.engine.volumes import Volumes
from sampan.lib.concurrency.workers import Workers
from sampan.linux.cgroups import CgroupLayout
from sampan.network.model import NetworkSettings
from sampan.network.service import NodeNetworking
from sampan.oci import image_config
from sampan.oci.digest import chain_ids
from sampan.oci.image_config import ImageRunConfig, ImageSpec, RootFS
from sampan.oci.platform import host_platform
from sampan.oci.reference import parse_reference
from sampan.runtime.runtimes import Runtimes
from sampan.runtime.spec.facts import HostLimits
from sampan.runtime.spec.seccomp import SeccompPrograms
from sampan.runtime.tasks import TaskService
from sampan.store.content import ContentStore
from sampan.store.images import ImageStore
from sampan.store.leases import Leases
from sampan.store.metadata import Database, Documents
from sampan.store.snapshots import Snapshotter
from sampan.store.trees.apply import extract
from sampan.volumes.store import VolumeStore
from sampan.wire.containers import CreateRequest, HostSettings


class NoProbes:
    def watch(self, container: object) -> None: ...

    def stop(self, container_id: object) -> None: ...


class World:
    def __init__(self, home: Path) -> None:
        self.home = home
        self.successor: World | None = None
        self.dead = False
        self.name = f"e{os.getpid() % 100000}"
        for folder in ("data", "exec"):
            (home / folder).mkdir(exist_ok=True)
        self.paths = ContainerPaths(home / "data", home / "exec", f"/sampan-{self.name}")

    async def open(self) -> None:
        workers = self.workers = Workers()
        self.database = Database(self.home / "data" / "sampan.db")
        self.content = ContentStore(self.home / "data" / "content")
        self.snapshots = Snapshotter(self.home / "data" / "snapshots", self.database)
        self.images = ImageStore(self.database, self.content)
        self.events = EventLog()
        self.registry = ContainerRegistry(
            documents=Documents(self.database, "container"), workers=workers
        )
        await self.registry.load()
        self.live, self.hub, self.background = LiveContainers(), AttachHub(), Background()
        self.network = NodeNetworking(
            documents=Documents(self.database, "network"),
            settings=NetworkSettings(
                netns_root=self.home / "exec" / "netns",
                bridge_name=f"{self.name}br",
                table_name=f"{self.name}t",
                veth_prefix=f"{self.name}v",
                # several processes run these tests side by side
                bip=f"10.{220 + os.getpid() % 30}.{os.getpid() // 30 % 250}.1/24",
            ),
        )
        await self.network.start()
        self.tasks = TaskService(self.home / "exec", workers=workers)
        await self.tasks.start()
        self._join(workers)

    def _join(self, workers: Workers) -> None:
        registry, events, paths = self.registry, self.events, self.paths
        self.shared = Shared(
            registry=registry,
            live=self.live,
            background=self.background,
            paths=paths,
            events=events,
            workers=workers,
        )
        layout = CgroupLayout.detect()
        facts = HostLimits.detect(layout)
        runtimes = Runtimes({})
        self.volume_store = VolumeStore(
            documents=Documents(self.database, "volume"), root=self.home / "data" / "volumes"
        )
        self.volumes = Volumes(
            store=self.volume_store, users=registry, events=events, workers=workers
        )
        self.rootfs = RootFilesystems(snapshots=self.snapshots, paths=paths, workers=workers)
        networking = Networking(service=self.network, registry=registry, events=events)
        task_files = TaskFiles(paths=paths, runtimes=runtimes)
        shm = SharedMemory(paths=paths, workers=workers)
        image_mounts = ImageMounts(
            images=self.images,
            snapshots=self.snapshots,
            leases=Leases(),
            paths=paths,
            workers=workers,
        )
        resources = RunResources(
            rootfs=self.rootfs,
            images=image_mounts,
            volumes=VolumeMounts(**self.shared, store=self.volume_store),
            networking=networking,
            shm=shm,
            tasks=self.tasks,
            task_files=task_files,
        )
        eraser = Eraser(**self.shared, hub=self.hub, rootfs=self.rootfs, volumes=self.volumes)
        restarts = Restarts()
        exits = ExitHandler(
            **self.shared, resources=resources, restarts=restarts, eraser=eraser, probes=NoProbes()
        )
        self.starter = ContainerStarter(
            **self.shared,
            hub=self.hub,
            resources=resources,
            bundles=BundleWriter(
                registry=registry,
                networking=networking,
                files=EtcFiles(paths=paths),
                paths=paths,
                facts=facts,
                seccomp=SeccompChoice(facts=facts, programs=SeccompPrograms()),
                workers=workers,
                init_path="/usr/bin/tini-static",
            ),
            exits=exits,
            eraser=eraser,
            restarts=restarts,
            probes=NoProbes(),
        )
        self.creator = Creator(
            **self.shared,
            images=self.images,
            rootfs=self.rootfs,
            image_mounts=image_mounts,
            volumes=self.volumes,
            volume_store=self.volume_store,
            networking=networking,
            host_binds=HostBinds(
                data_root=self.home / "data", exec_root=self.home / "exec", socket=None
            ),
            checks=RuntimeChecks(facts=facts, runtimes=runtimes),
            defaults=Defaults(runtime=runtimes.default),
            hostname=socket.gethostname(),
            warm_up=self.tasks.warm_up,
        )
        self.stopper = Stopper(**self.shared, restarts=restarts, starter=self.starter)
        self.remover = Remover(
            **self.shared,
            stopper=self.stopper,
            restarts=restarts,
            eraser=eraser,
            rootfs=self.rootfs,
        )
        self.pauser = Pauser(**self.shared)
        self.waiter = Waiter(**self.shared)
        self.renamer = Renamer(**self.shared, networking=networking)
        self.updater = Updater(**self.shared, layout=layout, facts=facts)
        self.inspector = Inspector(
            **self.shared, rootfs=self.rootfs, images=self.images, exec_ids=lambda _: []
        )
        self.lister = Lister(
            registry=registry,
            images=self.images,
            workers=workers,
            sizes=self.inspector.sizes,
        )
        self.restorer = Restorer(
            **self.shared,
            tasks=self.tasks,
            task_files=task_files,
            exits=exits,
            eraser=eraser,
            starter=self.starter,
            networking=networking,
            rootfs=self.rootfs,
            shm=shm,
            images=image_mounts,
            volumes=self.volume_store,
            updater=self.updater,
        )

    def add_busybox(self) -> None:
        stage = self.snapshots.stage()
        done = extract(BytesIO(busybox_rootfs()), stage.path)
        (chain,) = chain_ids([done.diff_id])
        self.snapshots.commit_stage(stage, chain, None)
        spec = ImageSpec(
            os="linux",
            architecture=host_platform().architecture,
            config=ImageRunConfig(Cmd=["sh"]),
            rootfs=RootFS(diff_ids=(done.diff_id,)),
        )
        image = self.images.add(image_config.encode(spec), [], size_bytes=done.size_bytes)
        self.images.tag(parse_reference("busybox:latest"), image.id)

    # --- short forms ------------------------------------------------------------------------------

    async def create(self, *argv: str, name: str | None = None, **host: object) -> str:
        config = host.pop("config", {})
        request = CreateRequest(
            Image="busybox", Cmd=list(argv), HostConfig=HostSettings(**host), **config
        )
        return (await self.creator.create(request, name=name)).id

    async def run(self, *argv: str, name: str | None = None, **host: object) -> str:
        identifier = await self.create(*argv, name=name, **host)
        await self.starter.start(identifier)
        return identifier

    async def ended(self, identifier: str) -> int:
        return (await self.waiter.register(identifier).result()).exit_code

    def log(self, identifier: str) -> str:
        path = self.paths.log(identifier)
        lines = path.read_text().splitlines() if path.exists() else []
        return "".join(json.loads(line)["log"] for line in lines)

    def story(self, identifier: str) -> list[str]:
        return [event.action for event in self.events_of(identifier)]

    def events_of(self, identifier: str) -> list[EngineEvent]:
        return [one for one in self.events.history(0) if one.actor_id == identifier]

    async def reborn(self) -> "World":
        """As after `kill -9` of the daemon (unless it's dead already), and its next start."""
        if not self.dead:
            await self.die()
        world = self.successor = World(self.home)
        await world.open()
        await world.restorer.restore()
        return world

    async def die(self) -> None:
        self.dead = True
        for task in self.background._tasks:
            task.cancel()
        for entry in self.live._entries.values():
            if entry.task is not None:
                await entry.task.detach()
        await self.tasks.close()
        await self.network.close()
        self.database.close()

    async def close(self) -> None:
        for container in self.registry.list():
            await self.remover.remove(container.id, force=True, volumes=True)
        await self.background.aclose()
        await self.tasks.close()
        await self.network.close(remove=True)
        self.database.close()
        CgroupLayout.detect().remove(self.paths.cgroup_parent)


@pytest.fixture
async def world():
    """A world that is taken down afterwards, with those reborn from it."""
    with tempfile.TemporaryDirectory(prefix="sampan-test-") as folder:
        world = World(Path(folder))
        await world.open()
        try:
            world.add_busybox()
            await world.restorer.restore()
            yield world
        finally:
            while world.successor is not None:
                world = world.successor
            if world.dead:
                world = await world.reborn()
            await world.close()
