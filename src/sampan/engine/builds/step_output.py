"""Forwards a build step's output, and connects a frontend's stdin and stdout."""

import asyncio
from asyncio.subprocess import Process

from sampan.builder.executor import OnOutput, StdioHandler
from sampan.lib.concurrency.tasks import TaskGroup

_CHUNK = 64 << 10
_KEPT_S = 0.05


async def _converse(
    talk: StdioHandler, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> None:
    """Run the handler on a process's stdout and stdin, then close its stdin."""
    try:
        await talk(reader, writer)
    finally:
        writer.close()


class OutputPump:
    """Forwards a step's output until both streams close.

    A runtime that cannot start the process reports that on stderr as well as in its log. The first
    stderr output is therefore buffered until it is clear that the runtime is not about to exit.
    """

    def __init__(self, process: Process, output: OnOutput, talk: StdioHandler | None) -> None:
        self._process = process
        self._output = output
        self._talk = talk
        self._kept = b""
        self._written = False

    async def end(self) -> int:
        """Forward the output and return the exit status.

        If the process started successfully, call `flush` afterwards.
        """
        process = self._process
        assert process.stdout is not None
        assert process.stderr is not None
        async with TaskGroup() as group:
            if self._talk is None:
                group.create_task(self._pump(process.stdout, is_stderr=False))
            else:
                assert process.stdin is not None
                group.create_task(_converse(self._talk, process.stdout, process.stdin))
            group.create_task(self._pump(process.stderr, is_stderr=True))
        return await process.wait()

    async def release(self) -> None:
        """Flush the buffered stderr output."""
        if self._kept:
            await self._output(self._kept, True)
            self._kept = b""

    async def _pump(self, stream: asyncio.StreamReader, *, is_stderr: bool) -> None:
        """Forward a stream; delay the first stderr output, which may be a runtime error."""
        while data := await stream.read(_CHUNK):
            if is_stderr and not self._written:
                self._kept += data
                if await self._is_ending_soon():
                    continue
                await self.release()
            else:
                if is_stderr:  # flush the buffer first to preserve order
                    await self.release()
                await self._output(data, is_stderr)
            self._written = True

    async def _is_ending_soon(self) -> bool:
        """Return whether the process exits within `_STDERR_DELAY_S`."""
        try:
            async with asyncio.timeout(_KEPT_S):
                await self._process.wait()
        except TimeoutError:
            return False
        return True
