"""Attaching a client to a container, running or about to be started; resizing its terminal."""

import asyncio
from contextlib import suppress
from functools import partial

from msgspec import Struct

from sampan.engine.containers.io.attach_hub import AttachHub
from sampan.engine.containers.io.logs import LogReading, LogSelection
from sampan.engine.containers.io.session import (
    DEFAULT,
    ProcessSession,
    Ready,
    StreamSource,
    parse_detach_keys,
)
from sampan.engine.containers.live import WaitOutcome
from sampan.engine.containers.record import Container
from sampan.engine.containers.run.starts import StillStarting
from sampan.engine.containers.verb import ContainerVerb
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


class ContainerAttacher(ContainerVerb, kw_only=True):
    hub: AttachHub
    logs: LogReading

    async def attach(self, text: str, options: AttachOptions) -> ProcessSession:
        """Attach a client, which misses no output from then on, and publish `attach`.

        The caller closes the session. Raises NoSuchContainer, Conflict (paused, restarting) and
        InvalidDetachKeys.
        """
        container = self.registry.get(text)
        _check(container, text)
        keys = parse_detach_keys(options.detach_keys or DEFAULT)
        source: StreamSource = Ready(None)
        on_end = on_close = None
        if options.stream:
            ended = self.live.attend(container.id)
            source = await self._open_source(container, options)
            on_end = partial(self._wait_for_end, container.id, ended)
            on_close = ended.cancel
        replay = None
        if options.logs:
            wanted = LogSelection(stdout=options.stdout, stderr=options.stderr)
            replay = self.logs.read(container, wanted)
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
        """Attach to the container's running task, or register to be attached at its start."""
        stdin = options.stdin and container.config.OpenStdin
        streams = {"stdin": stdin, "stdout": options.stdout, "stderr": options.stderr}
        task = self.live.tasks.get(container.id)
        return (
            Ready(await task.attach(**streams))
            if task
            else self.hub.register(container.id, **streams)
        )

    async def _wait_for_end(
        self, identifier: ContainerId, ended: asyncio.Future[WaitOutcome]
    ) -> None:
        """Wait until the run has ended or failed to start: clients then ask for the exit code."""
        with suppress(StillStarting):
            await self.live.starts.settle(identifier)
        container = self.registry.find(identifier)
        if container is None or container.state.running or not container.state.error:
            await ended

    async def resize(self, text: str, *, rows: int, columns: int) -> None:
        """Resize the container's terminal and publish `resize`. Raises NotRunning."""
        container = await self.live.starts.wait_settled(self.registry, text)
        await self.live.task(container.id).resize(rows, columns)
        self.publish(container, "resize", height=str(rows), width=str(columns))


def _check(container: Container, text: str) -> None:
    """Raise Conflict if the container is paused or restarting."""
    if container.state.paused:
        raise Conflict(f"container {text} is paused, unpause the container before attach")
    if container.state.restarting:
        raise Conflict(f"container {text} is restarting, wait until the container is running")
