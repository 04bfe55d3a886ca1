"""The protocols by which the builder runs programs; the engine implements them.

One session serves one build: what its steps share (the network sandbox) is made by the first step
that runs and goes away with the session.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from typing import Protocol

from msgspec import Struct

from sampan.wire.containers import HostSettings, Ulimit

OnOutput = Callable[[bytes, bool], Awaitable[None]]  # data, is it standard error?
Talk = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]


class StepMount(Struct, frozen=True, kw_only=True):
    """A bind of `source`, or a tmpfs when there is none. `source` is a path of ours that no step
    can change; `target` is absolute in the step's root, and the mount point is there.
    `guarded` adds nosuid, nodev and noexec. `shifted`: its owners are those of the user namespace
    that steps run in, if there is one; else they are still to be."""

    target: str
    source: Path | None = None
    readonly: bool = False
    guarded: bool = False
    shifted: bool = False
    size_bytes: int = 0


class OwnSettings(Struct, frozen=True, kw_only=True):
    """One step's additions to the build's settings. `extra_hosts` are "name:address"."""

    extra_hosts: tuple[str, ...] = ()
    ulimits: tuple[Ulimit, ...] = ()
    cgroup_parent: str = ""
    readonly_root: bool = False
    privileged: bool = False


class ExecStep(Struct, frozen=True, kw_only=True):
    """One program: `id` names its container, `env` is whole, `user` is as USER has it.

    `network` is "none" or "host" for a step that is not in the build's network. `hostname` may be
    "": then it's made of the id. `own` counts for this step alone.
    With `talk` the program has a standard input, and that gets what it writes to its standard
    output.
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
    own: OwnSettings | None = None
    terminal: bool = False  # only in held containers
    talk: Talk | None = None


class HeldProgram(Protocol):
    """A program in a held container."""

    def output(self) -> AsyncIterator[tuple[bytes, bool]]:
        """Yield the output to its end, each piece with whether it is standard error. Read it
        once.
        """
        ...

    async def write(self, data: bytes) -> None: ...
    def close_input(self) -> None: ...
    async def resize(self, rows: int, columns: int) -> None: ...
    async def kill(self, number: int) -> None: ...
    async def wait(self) -> int:
        """Wait for the program to end and return its exit code."""


class HeldContainer(Protocol):
    async def start(self, step: ExecStep, *, stdin: bool) -> HeldProgram:
        """Start a program; the first is the container's own, and the others end with it.

        Raises LaunchFailed, and Conflict if the first program has ended.
        """
        ...


class StepSession(Protocol):
    async def run(self, step: ExecStep, output: OnOutput) -> int:
        """Run to the end and return the exit code; cancellation kills everything in it.

        Raises a SampanError when the program can't be started.
        """
        ...

    def hold(self, step: ExecStep) -> AbstractAsyncContextManager[HeldContainer]:
        """Prepare a container for several programs; kill them when the context is left."""
        ...


class StepExecutor(Protocol):
    """`host` carries the limits, the network mode and the extra hosts that the client asked for."""

    def session(self, host: HostSettings) -> AbstractAsyncContextManager[StepSession]:
        """Open a session that runs build steps with the given host settings."""
