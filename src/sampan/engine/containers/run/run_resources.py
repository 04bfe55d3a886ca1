"""A run's resources besides its process: root file system, volumes, networks, /dev/shm, monitor.

`acquire` sets them up concurrently and registers an undo step for each. `release` frees them after
the exit. Each component cleans up its own leftovers from a previous daemon (see `restore.py`).
"""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from typing import Any

from msgspec import Struct, field

from sampan.engine.containers.create.image_mounts import ImageMounts
from sampan.engine.containers.features import Features, RunEnvironment
from sampan.engine.containers.record import Container, MountPoint
from sampan.engine.containers.run.networking import Networking, RunNetwork
from sampan.engine.containers.run.rootfs import RootFilesystems
from sampan.engine.containers.run.shm import SharedMemory, is_shareable
from sampan.engine.containers.run.volume_mounts import VolumeMounts
from sampan.engine.containers.spec.task import TaskSpecBuilder
from sampan.lib.concurrency.cleanup import run_shielded
from sampan.lib.spans import span
from sampan.lib.structs import BaseComponent
from sampan.linux.cgroup_mounts import HierarchyMounts
from sampan.runtime.task import ContainerTask
from sampan.runtime.tasks import TaskService


class AcquiredResources(Struct, frozen=True):
    """The resources of a start; the task's monitor may still be coming up (`await_ready`)."""

    rootfs: Path
    network: RunNetwork
    task: ContainerTask
    mounts: tuple[MountPoint, ...]  # the record's mounts, as modified by the features


class RunResources(BaseComponent, kw_only=True):
    rootfs: RootFilesystems
    images: ImageMounts
    volumes: VolumeMounts
    networking: Networking
    shm: SharedMemory
    features: Features
    tasks: TaskService
    task_files: TaskSpecBuilder
    _hierarchies: HierarchyMounts = field(default_factory=HierarchyMounts)

    async def acquire(self, container: Container, undo: AsyncExitStack) -> AcquiredResources:
        """Acquire all resources of a run concurrently, and push their release on `undo`.

        Mounts missing cgroup hierarchies first. The features' `claim` hooks run before, and their
        `acquire` hooks afterwards. A failure is raised once all steps have ended.
        """
        self._hierarchies.mount_missing()
        for feature in self.features:
            undo.callback(feature.release, container)
            feature.claim(container)
        root = self.rootfs.acquire(container.id, volatile=container.auto_remove)
        network = self.networking.connect(container)
        steps = [
            self._acquire_with_undo("root", undo, root, self._release_rootfs, container),
            self._acquire_with_undo(
                "network", undo, network, self.networking.disconnect, container
            ),
            self._start_monitor(undo, container),
        ]
        if container.mounts:
            volumes = self.volumes.acquire(container)
            images = self.images.acquire(container)
            steps += [
                self._acquire_with_undo("volumes", undo, volumes, self.volumes.release, container),
                self._acquire_with_undo("images", undo, images, self.images.release, container),
            ]
        if is_shareable(container):
            shm = self.shm.acquire(container)
            steps.append(self._acquire_with_undo("shm", undo, shm, self.shm.release, container))
        rootfs, connected, task, *_ = await gather_all(*steps)
        run = RunEnvironment(container.mounts, connected.port_endpoint)
        for feature in self.features:
            run = await feature.acquire(container, run)
        return AcquiredResources(rootfs, connected, task, run.mounts)

    async def disconnect(self, container: Container) -> None:
        """Free a run's addresses, names, ports and features, given its record before the exit."""
        for feature in self.features:
            feature.release(container)
        await run_shielded(partial(self.networking.disconnect, container), what="disconnect")

    async def release(self, container: Container) -> None:
        """Release an exited run's mounts; failures are only logged.

        Can be slow: unmounting the root writes its data back.
        """
        steps = {"unmount the root": self._release_rootfs}
        if container.mounts:
            steps |= {
                "release volumes": self.volumes.release,
                "release images": self.images.release,
            }
        if is_shareable(container):
            steps["release /dev/shm"] = self.shm.release
        await asyncio.gather(
            *(run_shielded(partial(step, container), what=what) for what, step in steps.items())
        )

    async def _release_rootfs(self, container: Container) -> None:
        await self.rootfs.release(container.id)

    async def _acquire_with_undo(
        self,
        label: str,
        undo: AsyncExitStack,
        work: Coroutine[Any, Any, Any],
        release: Callable[[Container], Awaitable[object]],
        container: Container,
    ) -> Any:  # the type depends on the resource
        """Await `work`, which acquires a resource, and register `release` on `undo`."""
        with span(f"start.{label}"):
            resource = await work
        undo.push_async_callback(run_shielded, partial(release, container), what="undo a start")
        return resource

    async def _start_monitor(self, undo: AsyncExitStack, container: Container) -> ContainerTask:
        """Start the container's monitor, and register its termination on `undo`."""
        with span("start.monitor"):
            task = await self.tasks.spawn_monitor(self.task_files.spec(container))
        undo.push_async_callback(run_shielded, task.terminate, what="undo a start")
        return task


async def gather_all(*steps: Coroutine[Any, Any, Any]) -> list[Any]:
    """Run concurrently and wait for all; return the results, or raise the first failure."""
    results = await asyncio.gather(*steps, return_exceptions=True)
    for result in results:
        if isinstance(result, BaseException):
            raise result
    return results
