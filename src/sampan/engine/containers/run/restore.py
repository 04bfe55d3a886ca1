"""Reconcile container records with the host's state at daemon startup.

For every container, in the order of creation (a shared namespace's owner comes first)::

    task is running            adopt it: networks, ports, root mount, health checks, exit
    task has exited            handle the exit as usual (die, restart policy, AutoRemove)
    no task, but has a pid     the host was rebooted: record exit code 137
    not running                AutoRemove removes it; its restart policy may start it
    removing                   finish the removal

Orphaned container directories, snapshots, mounts, task directories and anonymous volumes are then
removed. Every step is idempotent, because the daemon may crash here too.
"""

import asyncio
import logging
import shutil
from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from sampan.engine.containers import transitions
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.engine.containers.run.run_resources import RunResources
from sampan.engine.containers.run.start import ContainerStarter
from sampan.engine.containers.run.update import Updater
from sampan.errors import NotFound, SampanError
from sampan.lib.go import gotime
from sampan.lib.ids import ContainerId
from sampan.lib.log import fields
from sampan.runtime import restart
from sampan.runtime.restart import RestartDecision
from sampan.runtime.task import ContainerTask
from sampan.runtime.task_spec import ExitStatus
from sampan.volumes.store import VolumeStore

log = logging.getLogger(__name__)

REBOOT_EXIT_CODE = 137  # no exit was recorded, so report SIGKILL
MAX_CONCURRENT_ADOPTIONS = 32

MonitorResult = ContainerTask | ExitStatus | BaseException | None


class Restorer(ContainerOperation, kw_only=True):
    starter: ContainerStarter
    resources: RunResources
    volumes: VolumeStore
    updater: Updater

    async def restore(self) -> None:
        """Reconcile all containers with the host. Call once, before clients are served.

        A container that fails to restore is logged and skipped. Restart policies start their
        containers in the background. Also recovers the trash, recreates lost container directories,
        and removes orphaned resources.
        """
        running: set[ContainerId] = set()
        starts: list[tuple[Container, RestartDecision]] = []
        trashed = await self.starter.deleter.trash.recover()
        await self.workers.run(self._recreate_container_dirs)
        for container in self.registry.list_all():
            if self._update_paths(container) is not container:
                await self.registry.update_in_memory(container.id, self._update_paths)
        monitors = await self._connect_to_monitors()
        for container in self.registry.list_all():
            try:
                decision = await self._restore(container, monitors.get(container.id), running)
            except Exception:  # one failure must not block the other containers
                log.exception("container not restored id=%s", container.id)
                if container.state.pid:  # it may still be running, so retain its resources
                    running.add(container.id)
                continue
            if decision is not None and decision.restart and container.replacement is None:
                starts.append((container, decision))
        await self.resources.networking.finish_restore()
        await self.workers.run(self._remove_orphans, running, trashed)
        await self._discard_tasks(running)
        for container, _ in starts:  # mark all first, so that each waits for its dependencies
            await self.registry.update_in_memory(
                container.id, partial(transitions.mark_restarting, at_boot=True)
            )
        for container, decision in starts:
            work = self.starter.restart_after(container.id, decision.delay_s)
            self.background.spawn(work, what=f"restart {container.id}")

    def _update_paths(self, container: Container) -> Container:
        """Return the record with current log and volume paths; the data root may have moved."""
        log_path = (
            container.log_path
            and f"{self.paths.containers_dir}/{container.id}/{container.id}-json.log"
        )
        if log_path == container.log_path and not container.mounts:
            return container
        mounts = tuple(
            replace(point, source=str(self.volumes.mountpoint(point.name)))
            if point.type == "volume"
            else point
            for point in container.mounts
        )
        return replace(container, mounts=mounts, log_path=log_path)

    async def _connect_to_monitors(self) -> dict[ContainerId, MonitorResult]:
        """Query the earlier daemon's monitors concurrently for their task or exit status.

        Containers without a task directory are omitted. A failure is returned as that container's
        result, not raised.
        """
        slots = asyncio.Semaphore(MAX_CONCURRENT_ADOPTIONS)

        async def adopt(container: Container) -> ContainerTask | ExitStatus | None:
            async with slots:
                return await self.resources.tasks.adopt(self.resources.task_files.spec(container))

        directories = await self.workers.run(self._list_task_directories)
        containers = [
            container for container in self.registry.list_all() if container.id in directories
        ]
        monitors = await asyncio.gather(*map(adopt, containers), return_exceptions=True)
        return dict(zip([container.id for container in containers], monitors, strict=True))

    def _list_task_directories(self) -> set[str]:
        """Return the names (container ids) in the tasks directory; empty if it is missing."""
        directory = self.paths.task_dirs
        return {entry.name for entry in directory.iterdir()} if directory.exists() else set()

    async def _restore(
        self, container: Container, monitor: MonitorResult, running: set[ContainerId]
    ) -> RestartDecision | None:
        """Adopt a container's run or handle its exit; return the restart decision, if any.

        An adopted container is added to `running`. A run without monitor or recorded exit ends with
        code 137. If `monitor` is an exception, it is raised.
        """
        if isinstance(monitor, BaseException):
            raise monitor
        if isinstance(monitor, ContainerTask):
            if not await self._adopt(container, monitor):
                return await self._restore_stopped(container)
            running.add(container.id)
            return None
        if isinstance(monitor, ExitStatus):
            later_ns = monitor.exited_ns - container.state.finished_ns
            if later_ns > 0 or (later_ns and container.state.pid):  # the clock may have gone back
                return await self._handle_exit(container, monitor)
        if container.state.pid:
            status = ExitStatus(REBOOT_EXIT_CODE, gotime.now_ns())
            return await self._handle_exit(container, status, is_recorded=False)
        return await self._restore_stopped(container)

    # --- running ----------------------------------------------------------------------------------

    async def _adopt(self, container: Container, task: ContainerTask) -> bool:
        """Adopt a running task: its root mount, networks and supervision; return True.

        Also repeats a pause, thaws a leftover freeze, and undoes an unfinished `update`. A lost
        network is only logged. If the start wasn't committed, kill the task, remove an AutoRemove
        container, and return False.
        """
        if not container.state.pid:
            # The process was launched, but the start was never committed or reported.
            log.info(fields("container.start_undone", id=container.id))
            await task.terminate()
            await self._remove_unstarted(container)
            return False
        self.resources.rootfs.adopt(container.id)
        try:
            await self.resources.networking.restore(container)
        except NotFound as error:
            log.warning(fields("container.network_lost", id=container.id, why=error.message))
        if container.state.paused:
            with suppress(SampanError):
                await task.pause()  # the daemon may have crashed mid-pause (pause.py)
        elif container.state.frozen:
            with suppress(SampanError):  # its monitor has usually done so
                await task.resume()
            await self.registry.update_best_effort(
                container.id, partial(transitions.set_frozen, value=False)
            )
        log.info(fields("container.adopted", id=container.id, pid=task.pid))
        self.starter.supervise(container, task)
        with suppress(SampanError):
            await self.updater.undo_unfinished(container)
        return True

    # --- exited -----------------------------------------------------------------------------------

    async def _handle_exit(
        self, container: Container, status: ExitStatus, *, is_recorded: bool = True
    ) -> RestartDecision | None:
        """Handle an exit that happened without a daemon, discard the task, and return the decision.

        `is_recorded` is False after a reboot, where the policy's rule for daemon startup decides.
        An uncommitted start is treated as a stopped container.
        """
        spec = self.resources.task_files.spec(container)
        if not container.state.pid and not container.state.restarting:
            # The start was never committed or reported.
            await self._remove_unstarted(container)
            await self.resources.tasks.discard(spec)
            return await self._restore_stopped(container)
        decision = await self.starter.exits.handle(
            container.id, None, status, is_recorded=is_recorded
        )
        await self.resources.tasks.discard(spec)
        if is_recorded or container.id not in self.registry:
            return decision
        current = self.registry.get(container.id)
        return _decide_at_boot(current, was_running=True)

    async def _remove_unstarted(self, container: Container) -> None:
        """Remove an AutoRemove container whose start was never committed."""
        if container.auto_remove:
            await self.starter.deleter.delete(container, volumes=True)

    async def _restore_stopped(self, container: Container) -> RestartDecision | None:
        """Finish a stopped container's removal, or return its policy's decision at boot.

        AutoRemove containers are removed with their anonymous volumes. `restarting` is cleared if
        no restart follows. Returns None for a container that is removed or has never started.
        """
        if container.id not in self.registry:  # removed along with its uncommitted start
            return None
        if container.state.removing or container.auto_remove:  # even if never started, like dockerd
            await self.starter.deleter.delete(container, volumes=container.auto_remove)
            return None
        decision = _decide_at_boot(container, was_running=container.state.restarting)
        if container.state.restarting and not decision.restart:
            await self.registry.update(container.id, transitions.cancel_restart)
        return decision if container.state.started_ns else None

    # --- leftovers --------------------------------------------------------------------------------

    def _recreate_container_dirs(self) -> None:
        """Recreate container directories lost in a power failure; they are never synced.

        A directory that can't be created is skipped.
        """
        self.paths.containers_dir.mkdir(parents=True, exist_ok=True, mode=0o711)
        existing = {home.name for home in self.paths.containers_dir.iterdir()}
        for container in self.registry.list_all():
            if container.id not in existing:
                with suppress(OSError):  # a full disk must not block the other containers
                    self.paths.container_dir(container.id).mkdir(exist_ok=True, mode=0o710)

    def _remove_orphans(self, running: set[ContainerId], trashed: set[str]) -> None:
        """Remove unused mounts, snapshots, container directories and anonymous volumes.

        Blocks. The mounts of `running` containers, and the snapshots and directories of `trashed`
        containers, are retained.
        """
        resources = self.resources
        snapshots = self.resources.rootfs.snapshots
        for mounts in (resources.rootfs, resources.shm, resources.images):
            mounts.remove_leftovers(running)
        for snapshot in list(snapshots.walk()):
            if snapshot.committed or snapshot.key in self.registry:
                continue
            if is_container_key(snapshot.key) and snapshot.key not in trashed:
                snapshots.remove(snapshot.key)
        for home in self.paths.containers_dir.iterdir():
            if home.name not in self.registry and home.name not in trashed:
                shutil.rmtree(home, ignore_errors=True)
        owners = {container.id for container in self.registry.list_all()}
        self.volumes.sweep(owners, self.registry.map_volume_users())

    async def _discard_tasks(self, running: set[ContainerId]) -> None:
        """Remove the task directories that belong to no run, and their runtime state."""
        for name in self._list_task_directories() - running:
            await self.resources.tasks.discard(
                self.resources.task_files.make_cleanup_spec(ContainerId(name))
            )


def is_container_key(key: str) -> bool:
    """Return whether a snapshot's key is a container id, and not that of a build step."""
    return len(key) == 64 and all(digit in "0123456789abcdef" for digit in key)


def _decide_at_boot(container: Container, *, was_running: bool) -> RestartDecision:
    """Decide by its restart policy whether a container starts with the daemon."""
    return restart.decide_at_daemon_start(
        container.host.RestartPolicy,
        was_running=was_running,
        exit_code=container.state.exit_code,
        restart_count=container.restart_count,
        stopped_by_user=container.state.manually_stopped,
    )
