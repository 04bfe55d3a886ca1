"""Forwards a build step's output, and connects a frontend's stdin and stdout."""

import asyncio
from asyncio.subprocess import Process

from sampan.builder.executor import OnOutput, StdioHandler
from sampan.lib.concurrency.tasks import TaskGroup

_CHUNK_BYTES = 64 << 10
_STDERR_DELAY_S = 0.05


async def _run_stdio_handler(
    stdio_handler: StdioHandler, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> None:
    """Run the handler on a process's stdout and stdin, then close its stdin."""
    try:
        await stdio_handler(reader, writer)
    finally:
        writer.close()


class OutputPump:
    """Forwards a step's output until both streams close.

    A runtime that cannot start the process reports that on stderr as well as in its log. The first
    stderr output is therefore buffered until it is clear that the runtime is not about to exit.
    """

    def __init__(
        self, process: Process, output: OnOutput, stdio_handler: StdioHandler | None
    ) -> None:
        self._process = process
        self._output = output
        self._stdio_handler = stdio_handler
        self._stderr_buffer = b""
        self._has_forwarded = False

    async def run(self) -> int:
        """Forward the output and return the exit status.

        If the process started successfully, call `flush` afterwards.
        """
        process = self._process
        assert process.stdout is not None
        assert process.stderr is not None
        async with TaskGroup() as group:
            if self._stdio_handler is None:
                group.create_task(self._pump(process.stdout, is_stderr=False))
            else:
                assert process.stdin is not None
                group.create_task(
                    _run_stdio_handler(self._stdio_handler, process.stdout, process.stdin)
                )
            group.create_task(self._pump(process.stderr, is_stderr=True))
        return await process.wait()

    async def flush(self) -> None:
        """Flush the buffered stderr output."""
        if self._stderr_buffer:
            await self._output(self._stderr_buffer, True)
            self._stderr_buffer = b""

    async def _pump(self, stream: asyncio.StreamReader, *, is_stderr: bool) -> None:
        """Forward a stream; delay the first stderr output, which may be a runtime error."""
        while data := await stream.read(_CHUNK_BYTES):
            if is_stderr and not self._has_forwarded:
                self._stderr_buffer += data
                if await self._exits_soon():
                    continue
                await self.flush()
            else:
                if is_stderr:  # flush the buffer first to preserve order
                    await self.flush()
                await self._output(data, is_stderr)
            self._has_forwarded = True

    async def _exits_soon(self) -> bool:
        """Return whether the process exits within `_STDERR_DELAY_S`."""
        try:
            async with asyncio.timeout(_STDERR_DELAY_S):
                await self._process.wait()
        except TimeoutError:
            return False
        return True
