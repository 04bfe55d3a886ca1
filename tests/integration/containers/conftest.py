"""The container use cases joined to the real mechanisms, without API and clients.

`world` is one engine of its own: bridge, nft table, roots. `World.reborn` is what a `kill -9` and a
new daemon are: the old engine's objects are dropped without a goodbye, a new one restores.
"""

import asyncio
import json
import os
import shutil
import tempfile
from contextlib import AsyncExitStack, suppress
from io import BytesIO
from pathlib import Path

import pytest
from msgspec.structs import replace

from integration.containers.waiting import eventually
from integration.harness import busybox_rootfs
from sampan.daemon.configuration.config import DaemonConfig
from sampan.daemon.containers import ContainerWiring
from sampan.daemon.core import make_core, open_storage
from sampan.daemon.instance import derive_instance
from sampan.daemon.subsystems import start_subsystems
from sampan.engine.containers.io.archive import Archives
from sampan.engine.containers.io.changes import Changes
from sampan.engine.containers.io.rootview import RootViews
from sampan.engine.containers.run.pause import Pauser
from sampan.engine.containers.run.rename import Renamer
from sampan.engine.containers.run.wait import Waiter
from sampan.lib.concurrency.workers import Workers
from sampan.oci import image_config
from sampan.oci.digest import compute_chain_ids
from sampan.oci.image_config import ImageRunConfig, ImageSpec, RootFS
from sampan.oci.platform import host_platform
from sampan.oci.reference import parse_reference
from sampan.store.trees.apply import extract
from sampan.wire.containers import CreateRequest, HostSettings, RestartSettings


class World:
    def __init__(self, home, first=None):
        # the first home names bridge and cgroup
        self.home = home
        self.first = first or home
        self.successor: World | None = None
        self.dead = False

    async def open(self):
        """Join the parts as the daemon does, up to the restoration of containers."""
        # several processes run these tests side by side
        bip = f"10.{220 + os.getpid() % 30}.{os.getpid() // 30 % 250}.1/24"
        config = DaemonConfig(data_root=self.first / "data", exec_root=self.home / "exec", bip=bip)
        instance = replace(derive_instance(config), data_root=self.home / "data")
        self.stack = AsyncExitStack()
        self.workers = Workers()
        storage = open_storage(instance, self.workers)
        self.stack.callback(storage.database.close)
        core = await make_core(config, instance, storage, self.workers, uses_systemd_cgroups=False)
        self.parts = parts = await start_subsystems(core, self.stack)
        self.database = storage.database
        self.snapshots = storage.snapshots
        self.images = storage.images
        self.registry = core.containers
        self.live = core.live
        self.background = core.background
        self.shared = core.shared
        self.events = core.events
        self.paths = core.paths
        self.volumes = parts.volumes
        self.volume_store = parts.volume_store
        wiring = ContainerWiring(core, parts, pull=None)
        self.creator = wiring.lifecycle.creator
        self.starter = wiring.lifecycle.starter
        self.stopper = wiring.stopper
        self.remover = wiring.lifecycle.remover
        self.hub = wiring._attach_hub
        self.rootfs = wiring.rootfs
        self.lister = wiring.lister
        self.updater = wiring._updater
        self.restorer = wiring.restorer
        self.pauser = Pauser(**self.shared)
        self.waiter = Waiter(**self.shared)
        self.execs = wiring._execs
        self.renamer = Renamer(**self.shared, networking=wiring._networking)
        self.views = RootViews(**self.shared, rootfs=self.rootfs)
        self.archives = Archives(**self.shared, views=self.views)
        self.changes = Changes(**self.shared, rootfs=self.rootfs, images=None)

    def add_busybox(self):
        stage = self.snapshots.create_stage()
        done = extract(BytesIO(busybox_rootfs()), stage.path)
        (chain,) = compute_chain_ids([done.diff_id])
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

    async def create(self, *argv, name=None, config=None, restart=None, **host):
        policy = {"RestartPolicy": RestartSettings(Name=restart)} if restart else {}
        host = HostSettings(**host, **policy)
        request = CreateRequest(Image="busybox", Cmd=list(argv), HostConfig=host, **config or {})
        return (await self.creator.create(request, name=name)).id

    async def begin_start(self, identifier):
        """Return the task of a start that is underway."""
        starting = asyncio.create_task(self.starter.start(identifier))
        await asyncio.sleep(0)
        return starting

    async def run(self, *argv, name=None, **host):
        identifier = await self.create(*argv, name=name, **host)
        await self.starter.start(identifier)
        return identifier

    async def ended(self, identifier):
        return (await self.waiter.register(identifier).result()).exit_code

    def state(self, text):
        return self.registry.get(text).state

    async def power_cut(self):
        """Return the next world, after all processes and the tasks' folders are gone."""
        running = [container for container in self.registry.list() if container.state.pid]
        await self.die()
        for container in running:
            with suppress(ProcessLookupError):  # it went with the owner of its namespace
                os.kill(container.state.pid, 9)
        folders = [self.paths.task_dir(container.id) for container in running]
        await eventually(lambda: all((folder / "exit.json").exists() for folder in folders))
        for folder in folders:  # the monitor tidies up, too
            await eventually(lambda at=folder: not (shutil.rmtree(at, True) or at.exists()))
        return await self.reborn()

    def log(self, identifier):
        path = self.paths.log(identifier)
        lines = path.read_text().splitlines() if path.exists() else []
        return "".join(json.loads(line)["log"] for line in lines)

    def story(self, identifier):
        return [event.action for event in self.events_of(identifier)]

    def events_of(self, identifier):
        return [event for event in self.events.list_history(0) if event.actor_id == identifier]

    async def reborn(self):
        """As after `kill -9` of the daemon (unless it's dead already), and its next start."""
        if not self.dead:
            await self.die()
        world = self.successor = World(self.home, self.first)
        await world.open()
        await world.restorer.restore()
        return world

    async def die(self):
        self.dead = True
        for task in self.background._tasks:
            task.cancel()
        for task in self.live.tasks.values():
            await task.detach()
        await self.parts.tasks.close()
        await self.parts.network.close()
        self.database.close()

    async def close(self):
        for container in self.registry.list():
            await self.remover.remove(container.id, force=True, volumes=True)
        await self.background.aclose()
        await self.stack.aclose()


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
