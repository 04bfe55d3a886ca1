"""The protocols by which the builder runs programs; the engine implements them.

Each build has one session. Its shared resource, the network sandbox, is created by the first step
that runs and removed when the session closes.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from typing import Protocol

from msgspec import Struct

from sampan.wire.containers import HostSettings, Ulimit

OnOutput = Callable[[bytes, bool], Awaitable[None]]  # (data, is_stderr)
OnWarning = Callable[[str], None]
StdioHandler = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]


class StepMount(Struct, frozen=True, kw_only=True):
    """A bind mount of `source`, or a tmpfs if `source` is None.

    `source` is a host path that no step can replace. `target` is the absolute path of an existing
    mount point in the step's root. `restricted` adds nosuid, nodev and noexec. `id_mapped` means
    that ownership is already mapped to the steps' user namespace, if any.
    """

    target: str
    source: Path | None = None
    readonly: bool = False
    restricted: bool = False
    id_mapped: bool = False
    size_bytes: int = 0


class StepOverrides(Struct, frozen=True, kw_only=True):
    """One step's additions to the build's settings. `extra_hosts` are "name:address"."""

    extra_hosts: tuple[str, ...] = ()
    ulimits: tuple[Ulimit, ...] = ()
    cgroup_parent: str = ""
    readonly_root: bool = False
    privileged: bool = False


class ExecStep(Struct, frozen=True, kw_only=True):
    """A process to run: `id` names its container, `env` is complete, `user` has USER syntax.

    `network` is "none" or "host" to override the build's network. An empty `hostname` is derived
    from the id. `overrides` has step-specific settings. If `stdio_handler` is set, it is connected
    to the process's stdout and stdin.
    """

    id: str
    rootfs: Path
    argv: tuple[str, ...]
    env: Mapping[str, str]
    cwd: str
    user: str
    mounts: tuple[StepMount, ...] = ()
    network: str = ""
    hostname: str = ""
    overrides: StepOverrides | None = None
    terminal: bool = False  # only in an InteractiveContainer
    stdio_handler: StdioHandler | None = None


class ContainerProcess(Protocol):
    """A process in an InteractiveContainer."""

    def output(self) -> AsyncIterator[tuple[bytes, bool]]:
        """Yield (chunk, is_stderr) until EOF. The output can be read only once."""
        ...

    async def write(self, data: bytes) -> None: ...
    def close_input(self) -> None: ...
    async def resize(self, rows: int, columns: int) -> None: ...
    async def kill(self, signal_number: int) -> None: ...
    async def wait(self) -> int:
        """Wait for the process to exit and return its exit code."""


class InteractiveContainer(Protocol):
    async def start(self, step: ExecStep, *, stdin: bool) -> ContainerProcess:
        """Start a process; the first is the main process, whose exit kills the others.

        Raises LaunchFailed, and Conflict if the main process has exited.
        """
        ...


class StepSession(Protocol):
    async def run(self, step: ExecStep, output: OnOutput, warn: OnWarning | None = None) -> int:
        """Run the step and return its exit code; cancellation kills all its processes.

        `warn` gets what must remain visible after a successful step. Raises a SampanError when the
        program can't be started.
        """
        ...

    def hold(self, step: ExecStep) -> AbstractAsyncContextManager[InteractiveContainer]:
        """Prepare a container for several processes; kill them when the context exits."""
        ...


class StepExecutor(Protocol):
    """`host` carries the limits, the network mode and the extra hosts that the client asked for."""

    def session(self, host: HostSettings) -> AbstractAsyncContextManager[StepSession]:
        """Open a session that runs build steps with the given host settings."""
