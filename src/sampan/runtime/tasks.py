"""Tasks of one daemon: the zygote, new monitors, and monitors that outlived an earlier daemon.

    <root>/oci/<runtime>/     state of the OCI runtime (its --root)
    <state_dir>/              one per task, see monitor/main.py; created and removed here
      bundle/                 optional; the compiled seccomp profile is added to config.json

`root` is the daemon's exec root; a reboot empties it, and with it every task is gone.
"""

import asyncio
import json
import logging
import shutil
import subprocess
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from sampan.lib.concurrency.workers import Workers
from sampan.lib.log import fields
from sampan.linux import scopes
from sampan.linux.cgroups import CgroupLayout, find_own_procs_file
from sampan.linux.pidfd import read_start_tick
from sampan.runtime.cgroup_warmup import CgroupWarmer
from sampan.runtime.log_sender import LogSenderProcess
from sampan.runtime.monitor import files, runningfile
from sampan.runtime.monitor_client import Zygote, connect, kill_monitor
from sampan.runtime.monitor_control import MonitorGone
from sampan.runtime.runtimes import RuntimeProgram
from sampan.runtime.sealed_programs import SealedPrograms
from sampan.runtime.spec.seccomp import SeccompPrograms
from sampan.runtime.task import KILLED_EXIT_CODE, ContainerTask, read_exit, write_exit
from sampan.runtime.task_spec import ContainerTaskSpec, ExitStatus, LogTarget, RemoteLog

ADOPT_BUDGET_S = 5.0  # shared by all unresponsive monitors, since they delay startup
MIN_ADOPT_TIMEOUT_S = 0.5
LAUNCH_RESULT_TIMEOUT_S = 2.0  # for a monitor that may be about to report a launch's result
DELETE_BUDGET_S = 20.0  # shared by all hanging `runtime delete` calls
MIN_DELETE_TIMEOUT_S = 1.0

log = logging.getLogger(__name__)


class TaskService:
    """Creates and adopts tasks. It owns the zygote between `start` and `close`.

    `monitor_cgroup` is the cgroup that monitors run in, or "" for this process's own. `log_queues`
    is the queue directory of remote log drivers; by default it is in `root`.
    """

    def __init__(
        self,
        root: Path,
        *,
        layout: CgroupLayout | None = None,
        workers: Workers | None = None,
        monitor_cgroup: str = "",
        log_queues: Path | None = None,
    ) -> None:
        self._root = root
        self._layout = layout or CgroupLayout.detect()
        self._workers = workers or Workers(4)
        self._seccomp_programs = SeccompPrograms()
        self._sealed_programs = SealedPrograms()
        self._monitor_cgroup_dirs = (
            self._layout.list_tracking_directories(monitor_cgroup) if monitor_cgroup else []
        )
        procs_files = [directory / "cgroup.procs" for directory in self._monitor_cgroup_dirs]
        self._zygote = Zygote(procs_files)
        self._log_sender = LogSenderProcess(log_queues or root / "log-queues", procs_files)
        self._warmer = CgroupWarmer(find_own_procs_file(self._layout))
        self._adopt_budget_s = ADOPT_BUDGET_S
        self._delete_budget_s = DELETE_BUDGET_S

    @property
    def zygote_pid(self) -> int | None:
        return self._zygote.pid

    async def start(self) -> None:
        """Create the monitors' cgroups, start the zygote, and resume pending log delivery.

        Also creates the OCI runtime's state directory. A cgroup that can't be created is ignored.
        """
        (self._root / "oci").mkdir(parents=True, exist_ok=True)
        for directory in self._monitor_cgroup_dirs:
            with suppress(OSError):  # if not permitted, monitors remain in our cgroup
                directory.mkdir(parents=True, exist_ok=True)
        self._zygote.start()
        self._log_sender.resume()

    async def close(self) -> None:
        """Stop the zygote and disconnect the log sender; monitors and containers keep running."""
        await self._log_sender.close()
        await self._workers.run(self._zygote.close)
        await self._workers.run(self._warmer.close)
        self._sealed_programs.close()

    def prepare_cgroup_migration(self) -> None:
        """Warm up cgroup migration for an imminent start or exec (see cgroup_warmup.py)."""
        self._warmer.expect_migrations()

    async def create(self, spec: ContainerTaskSpec) -> ContainerTask:
        """Start a monitor for `spec` and wait until it listens; nothing is launched yet.

        On failure, clears the state directory except for the bundle. Raises Internal if the monitor
        fails to start.
        """
        task = await self.spawn_monitor(spec)
        try:
            await task.await_ready()
        except BaseException:
            await task.detach()
            _clear_state_dir(spec)
            raise
        return task

    async def spawn_monitor(self, spec: ContainerTaskSpec) -> ContainerTask:
        """Start a monitor for `spec`; the caller waits with the task's `await_ready`.

        Prepares the state directory, and clears it on failure. Starts the log sender for a remote
        log driver.
        """
        self.prepare_cgroup_migration()
        if isinstance(spec.log, RemoteLog):
            self._log_sender.ensure_running()
        task = self._make_task(spec)
        try:
            await self._workers.run(self._prepare_state_dir, spec, task.program)
            runtime_fd = self._sealed_programs.find_sealed_fd(spec.runtime_path)
            await task.control.open(self._zygote.spawn(spec.state_dir, runtime_fd))
        except BaseException:
            _clear_state_dir(spec)
            raise
        return task

    def _prepare_state_dir(self, spec: ContainerTaskSpec, program: RuntimeProgram) -> None:
        """Create or empty the state directory, and write the monitor's task.json.

        If the directory existed, also adds the compiled seccomp profile to the bundle's config, for
        crun.
        """
        try:
            spec.state_dir.mkdir(parents=True, mode=0o700)
        except FileExistsError:
            _clear_state_dir(spec)
            config = spec.bundle / "config.json"  # a caller may also write it before the launch
            if program.name.startswith("crun") and config.exists():
                self._seccomp_programs.annotate_config(config)
        files.write(f"{spec.state_dir}/task.json", self._render_task_file(spec, program))

    async def adopt(self, spec: ContainerTaskSpec) -> ContainerTask | ExitStatus | None:
        """Return a previous daemon's running task, its exit status, or None if never launched.

        Kills a container whose monitor has died. For an exited task, the runtime state is deleted,
        but the state directory remains so that the caller can save the status first; `discard`
        removes it.
        """
        if not spec.state_dir.exists():
            return None
        spec = _restore_cgroup(spec)
        task = await self._reconnect(spec)
        if task is not None:
            return task
        recorded = read_exit(spec) or await self._kill_orphan(spec)
        await self._delete_runtime_state(spec)
        return recorded

    async def discard(self, spec: ContainerTaskSpec) -> None:
        """Delete an exited task's runtime state and state directory. Idempotent."""
        if spec.state_dir.exists():
            await self._delete_runtime_state(spec)
            shutil.rmtree(spec.state_dir, ignore_errors=True)

    async def _reconnect(self, spec: ContainerTaskSpec) -> ContainerTask | None:
        """Return the running task; None if its monitor is gone or nothing runs.

        If nothing runs, first waits for the monitor's cleanup. An unresponsive monitor is killed
        unless its container runs.
        """
        try:
            sock = await connect(spec.state_dir)
        except MonitorGone:
            return None
        task = self._make_task(spec)
        await task.control.open(sock, send_handshake=True)
        pending_state = asyncio.get_running_loop().create_task(task.control.fetch_state())
        if not await self._await_state(spec, pending_state):
            return await self._adopt_unresponsive(spec, task, pending_state)
        try:
            state = pending_state.result()
        except MonitorGone:
            await task.detach()
            return None
        if state["state"] == "running":
            task.adopt_process(state)
            return task
        if state["state"] != "gone":
            await task.await_gone()
        await task.detach()
        return None

    async def _await_state(
        self, spec: ContainerTaskSpec, pending_state: "asyncio.Task[dict[str, Any]]"
    ) -> bool:
        """Return whether the monitor responds in time; timeouts use up a shared budget."""
        # A running container can be adopted without a response, so its minimum wait is shorter.
        is_running = (spec.state_dir / runningfile.RUNNING_FILE_NAME).exists()
        timeout_s = max(
            self._adopt_budget_s, MIN_ADOPT_TIMEOUT_S if is_running else LAUNCH_RESULT_TIMEOUT_S
        )
        started_at = time.monotonic()
        await asyncio.wait({pending_state}, timeout=timeout_s)
        if not pending_state.done():
            self._adopt_budget_s -= time.monotonic() - started_at
        return pending_state.done()

    async def _adopt_unresponsive(
        self,
        spec: ContainerTaskSpec,
        task: ContainerTask,
        pending_state: "asyncio.Task[dict[str, Any]]",
    ) -> ContainerTask | None:
        """Adopt an unresponsive monitor's container.

        If no container runs, kills the monitor and returns None.
        """
        running = _read_running(spec)
        if running is not None and read_exit(spec) is None:
            task.adopt_unresponsive(running, pending_state)
            return task
        log.warning(fields("monitor stuck, ending it", id=spec.id))
        pending_state.cancel()
        await task.detach()
        await kill_monitor(spec.state_dir)
        return None

    async def _kill_orphan(self, spec: ContainerTaskSpec) -> ExitStatus | None:
        """Kill a container whose monitor died without an exit record; record status 137.

        Also deletes the runtime state. Returns None if the container was never started.
        """
        if not (spec.state_dir / runningfile.RUNNING_FILE_NAME).exists():
            return None
        if _read_running(spec) is not None:
            log.error(fields("container without monitor, killing it", id=spec.id))
        await self._delete_runtime_state(spec)
        return write_exit(spec, KILLED_EXIT_CODE)

    async def _delete_runtime_state(self, spec: ContainerTaskSpec) -> None:
        """Delete the runtime state. A timeout is only logged, so that the daemon can start."""
        timeout_s = max(self._delete_budget_s, MIN_DELETE_TIMEOUT_S)
        try:
            await self._make_program(spec).delete(spec.id, timeout_s)
        except subprocess.TimeoutExpired:
            self._delete_budget_s -= timeout_s
            log.warning(fields("runtime delete hangs", id=spec.id))

    def _make_task(self, spec: ContainerTaskSpec) -> ContainerTask:
        return ContainerTask(
            spec, self._make_program(spec), workers=self._workers, warmer=self._warmer
        )

    def _make_program(self, spec: ContainerTaskSpec) -> RuntimeProgram:
        return RuntimeProgram(
            spec.runtime_path,
            spec.runtime_args,
            self._root / "oci",
            self._workers,
            cgroup=spec.cgroup_path,
        )

    def _render_task_file(self, spec: ContainerTaskSpec, program: RuntimeProgram) -> bytes:
        """Render the JSON file that tells a monitor how to run the container."""
        oom_file = self._layout.find_oom_file(spec.cgroup_path) if spec.cgroup_path else None
        default_spool_dir = (
            spec.log.path.parent if isinstance(spec.log, LogTarget) else spec.state_dir
        )
        task = {
            "id": spec.id,
            "bundle": str(spec.bundle),
            "runtime": program.argv,
            "terminal": spec.terminal,
            "open_stdin": spec.open_stdin,
            "stdin_once": spec.stdin_once,
            "rows": spec.console_size[0],
            "columns": spec.console_size[1],
            "oom_file": str(oom_file or ""),
            "cgroup": spec.cgroup_path,
            "spool_dir": str(spec.spool_dir or default_spool_dir),
            "log": _render_log_settings(spec.log, self._log_sender.root / spec.id),
        }
        return json.dumps(task).encode()


def _read_running(spec: ContainerTaskSpec) -> dict[str, Any] | None:
    """Return the monitor's record of the container's process; None if that process is gone."""
    try:
        running: dict[str, Any] = json.loads(
            (spec.state_dir / runningfile.RUNNING_FILE_NAME).read_bytes()
        )
    except (OSError, ValueError):  # missing or partially written
        return None
    return running if read_start_tick(running["pid"]) == running["tick"] else None


class _LinuxSection(msgspec.Struct):
    cgroupsPath: str = ""


class _BundleConfig(msgspec.Struct):
    linux: _LinuxSection


def _restore_cgroup(spec: ContainerTaskSpec) -> ContainerTaskSpec:
    """Return the spec with the cgroup from its bundle; the settings may have changed since.

    Returns the spec unchanged if config.json is unreadable.
    """
    try:
        config = msgspec.json.decode((spec.bundle / "config.json").read_bytes(), type=_BundleConfig)
    except (OSError, msgspec.DecodeError):  # never written, or torn by a power failure
        return spec
    return replace(spec, cgroup_path=scopes.parse_cgroups_path(config.linux.cgroupsPath))


def _clear_state_dir(spec: ContainerTaskSpec) -> None:
    """Remove everything in the state directory except the bundle."""
    for path in spec.state_dir.iterdir():
        if path == spec.bundle:
            continue
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path, ignore_errors=True)
        else:
            path.unlink(missing_ok=True)


def _render_log_settings(
    target: LogTarget | RemoteLog | None, queue: Path
) -> dict[str, Any] | None:
    """Return the `log` member of task.json; only a remote log driver uses `queue`."""
    if target is None:
        return None
    if isinstance(target, RemoteLog):
        return {
            "driver": target.driver,
            "cache": _render_log_settings(target.cache, queue),
            "queue": str(queue),
            "buffer_bytes": target.buffer_bytes,
            "drops": target.drops,
            **target.settings,
        }
    return {
        "path": str(target.path),
        "max_size_bytes": target.max_size_bytes or 0,
        "max_files": target.max_files,
        "compress": target.compress,
        "attrs": json.dumps(target.attrs) if target.attrs else "",
    }
