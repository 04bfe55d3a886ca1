"""Create, attach to and start a foreground container in one request.

    create -> attach -> wait -> start -> output -> end

The steps and events are those of `docker run`, which sends a request for each step. If the client
disconnects before the start, the created container remains.
"""

import asyncio

from msgspec import Struct
from msgspec.structs import replace

from sampan.engine.containers.create.create import CreatedContainer, Creator
from sampan.engine.containers.io.attach import AttachOptions, ContainerAttacher
from sampan.engine.containers.io.session import ProcessSession
from sampan.engine.containers.live import WaitOutcome
from sampan.engine.containers.run.start import ContainerStarter
from sampan.engine.containers.run.wait import NEXT_EXIT, REMOVED, Waiter, WaitHandle
from sampan.lib.structs import BaseComponent
from sampan.wire.containers import CreateRequest


class AttachedRun(Struct, frozen=True):
    """A created container with its attached client; `session` is None without streams."""

    created: CreatedContainer
    session: ProcessSession | None
    auto_remove: bool
    _wait_handle: WaitHandle
    _starter: ContainerStarter
    _exit: asyncio.Future[WaitOutcome]  # has the diagnosis, which the outcome of a removal does not

    async def start(self) -> None:
        """Start the container.

        If the start fails, re-raises the error; with `--rm`, only after the container has been
        removed.
        """
        try:
            await self._starter.start(self.created.id)
        except Exception:
            if self.auto_remove:
                await self._wait_handle.result()
            raise

    async def wait(self) -> WaitOutcome:
        """Wait for the exit, and with `--rm` for the removal; include the exit's diagnosis."""
        outcome = await self._wait_handle.result()
        if self._exit.done():
            return replace(outcome, diagnosis=self._exit.result().diagnosis)
        return outcome

    async def aclose(self) -> None:
        """Cancel the waits and close the session; the container is not stopped or removed."""
        self._wait_handle.cancel()
        self._exit.cancel()
        if self.session is not None:
            await self.session.aclose()


class ForegroundRunner(BaseComponent, kw_only=True):
    creator: Creator
    attacher: ContainerAttacher
    waiter: Waiter
    starter: ContainerStarter

    async def create(
        self,
        request: CreateRequest,
        options: AttachOptions,
        *,
        name: str | None = None,
        platform: str | None = None,
        recursive_read_only: bool = True,
    ) -> AttachedRun:
        """Create a container and attach to it. The caller starts and closes the result.

        If `options` selects no stream, nothing is attached. The wait for the exit, or with `--rm`
        for the removal, is registered before the start.
        """
        created = await self.creator.create(
            request, name=name, platform=platform, recursive_read_only=recursive_read_only
        )
        wants_streams = options.stdin or options.stdout or options.stderr
        session = await self.attacher.attach(created.id, options) if wants_streams else None
        auto_remove = request.HostConfig.AutoRemove
        wait_handle = self.waiter.register(created.id, REMOVED if auto_remove else NEXT_EXIT)
        exited = self.starter.live.wait_for_exit(created.id)
        return AttachedRun(created, session, auto_remove, wait_handle, self.starter, exited)
