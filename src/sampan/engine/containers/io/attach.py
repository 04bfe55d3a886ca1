"""Attaching a client to a container, running or about to be started; resizing its terminal."""

import asyncio
from contextlib import suppress
from functools import partial

from msgspec import Struct

from sampan.engine.containers.io.attach_hub import AttachHub
from sampan.engine.containers.io.logs import ContainerLogs, LogSelection
from sampan.engine.containers.io.session import (
    DEFAULT_DETACH_KEYS,
    ProcessSession,
    ReadyStreamSource,
    StreamSource,
    parse_detach_keys,
)
from sampan.engine.containers.live import WaitOutcome
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.engine.containers.run.starts import StillStarting
from sampan.errors import Conflict
from sampan.lib.ids import ContainerId


class AttachOptions(Struct, frozen=True, kw_only=True):
    """`stream` follows the live output, `logs` replays the stored output first."""

    stdin: bool = False
    stdout: bool = False
    stderr: bool = False
    stream: bool = False
    logs: bool = False
    detach_keys: str = ""


class ContainerAttacher(ContainerOperation, kw_only=True):
    hub: AttachHub
    logs: ContainerLogs

    async def attach(self, name_or_id: str, options: AttachOptions) -> ProcessSession:
        """Attach a client, which misses no output from then on, and publish `attach`.

        A stream of a stopped container waits for the next start. The detach keys publish `detach`.
        The caller closes the session. Raises NoSuchContainer, Conflict (paused, restarting) and
        InvalidDetachKeys.
        """
        container = self.registry.get(name_or_id)
        _check_attachable(container, name_or_id)
        keys = parse_detach_keys(options.detach_keys or DEFAULT_DETACH_KEYS)
        source: StreamSource = ReadyStreamSource(None)
        on_end = on_close = None
        if options.stream:
            exited = self.live.register_attached(container.id)
            source = await self._open_source(container, options)
            on_end = partial(self._wait_for_exit, container.id, exited)
            on_close = exited.cancel
        replay = None
        if options.logs:
            selection = LogSelection(stdout=options.stdout, stderr=options.stderr)
            replay = self.logs.read(container, selection)
        self.publish(container, "attach")
        return ProcessSession(
            source,
            tty=container.config.Tty,
            stdin=options.stdin and container.config.OpenStdin,
            keys=keys,
            replay=replay,
            on_end=on_end,
            on_close=on_close,
            on_detach=partial(self.publish, container, "detach"),
        )

    async def _open_source(self, container: Container, options: AttachOptions) -> StreamSource:
        """Attach to the container's running task, or register to be attached at its start.

        Stdin is attached only if the container has `OpenStdin`.
        """
        stdin = options.stdin and container.config.OpenStdin
        streams = {"stdin": stdin, "stdout": options.stdout, "stderr": options.stderr}
        task = self.live.tasks.get(container.id)
        return (
            ReadyStreamSource(await task.attach(**streams))
            if task
            else self.hub.register(container.id, **streams)
        )

    async def _wait_for_exit(
        self, identifier: ContainerId, exited: asyncio.Future[WaitOutcome]
    ) -> None:
        """Wait until the run has ended or failed to start: clients then ask for the exit code.

        Returns immediately after the start if the container is stopped with an error.
        """
        with suppress(StillStarting):
            await self.live.starts.wait_for_start(identifier)
        container = self.registry.find(identifier)
        if container is None or container.state.running or not container.state.error:
            await exited

    async def resize(self, name_or_id: str, *, rows: int, columns: int) -> None:
        """Resize the container's terminal and publish `resize`.

        Waits for a start in progress. Raises NoSuchContainer, NotRunning.
        """
        container = await self.live.starts.get_after_start(self.registry, name_or_id)
        await self.live.get_task(container.id).resize(rows, columns)
        self.publish(container, "resize", height=str(rows), width=str(columns))


def _check_attachable(container: Container, name_or_id: str) -> None:
    """Raise Conflict if the container is paused or restarting."""
    if container.state.paused:
        raise Conflict(f"container {name_or_id} is paused, unpause the container before attach")
    if container.state.restarting:
        raise Conflict(f"container {name_or_id} is restarting, wait until the container is running")
