"""Run the `post_start` and `pre_stop` hooks of a change, with their time limit."""

import asyncio
from collections.abc import Sequence
from contextlib import aclosing

from msgspec.structs import replace

from sampan.deploys.model import ChangeCancelled
from sampan.engine.containers.io.execs import Execs
from sampan.engine.containers.record import Container
from sampan.engine.deploys.change_run import ChangeRun
from sampan.engine.updates.project import get_service
from sampan.errors import Conflict
from sampan.lib.structs import BaseComponent
from sampan.wire.execs import ExecCreate, ExecStart
from sampan.wire.stdcopy import Demultiplexer

HOOK_TIMEOUT_S = 300.0
_MAX_OUTPUT_BYTES = 16 << 10


class ChangeHooks(BaseComponent, kw_only=True):
    execs: Execs

    async def run(
        self,
        run: ChangeRun,
        container: Container,
        hooks: Sequence[ExecCreate],
        *,
        is_first_start: bool = False,
    ) -> None:
        """Run commands in a container, one after the other. An interrupted command is killed.

        Raises Conflict if one fails or, except at a first start, after `HOOK_TIMEOUT_S`. Raises
        ChangeCancelled after `rollback --now`.
        """
        if not hooks:
            return
        title = f"{get_service(container)} hook"
        exec_id = ""
        run.hook_containers.append(container.id)
        try:
            async with asyncio.timeout(None if is_first_start else HOOK_TIMEOUT_S):
                for hook in hooks:
                    run.check_not_discarded()
                    request = replace(hook, AttachStdout=True, AttachStderr=True)
                    exec_id = await self.execs.create(container.id, request)
                    status, output = await self._execute(run, exec_id)
                    if status:
                        raise Conflict(f"{title} exited with status {status}\n{output}".rstrip())
        except ChangeCancelled:
            await self.execs.kill(exec_id)
            raise
        except TimeoutError as error:
            await self.execs.kill(exec_id)
            raise Conflict(f"{title} ran longer than {HOOK_TIMEOUT_S:g} s") from error
        finally:
            run.hook_containers.remove(container.id)

    async def _execute(self, run: ChangeRun, exec_id: str) -> tuple[int, str]:
        """Return a command's exit status and the last 16 KiB of its output."""
        session = await self.execs.start(exec_id, ExecStart())
        assert session is not None  # it is attached
        frames = Demultiplexer()
        output = b""
        async with aclosing(session), run.interruptible():
            while data := await session.read():
                output += b"".join(payload for _, payload in frames.feed(data))
                output = output[-_MAX_OUTPUT_BYTES:]
            return await self.execs.wait(exec_id), output.decode(errors="replace").strip()
