"""ExecProcess: one gRPC stream for all processes that a client runs in a build's containers.

    -> Init            start a process                        <- Started
    -> File            stdin data or EOF                      <- File: output or EOF
    -> Resize, Signal                                         <- Exit, Done

Each process has its own tasks, so a process that does not read stdin does not delay signals. A
process that fails to start reports an error instead of an exit code. Processes still running when
the call ends are killed.
"""

import asyncio
import logging
import signal
from collections.abc import Awaitable, Callable
from contextlib import suppress

from sampan.builder.executor import ContainerProcess
from sampan.errors import AlreadyExists, InvalidArgument, NotFound, SampanError
from sampan.lib.concurrency.cleanup import run_shielded
from sampan.rpc.streams import GrpcStream
from sampan.runtime.signals import parse_signal
from sampan.wire.buildkit.common import Code, Empty, Status
from sampan.wire.buildkit.processes import (
    UNKNOWN_EXIT_CODE,
    ExecMessage,
    ExitMessage,
    FdMessage,
    InitMessage,
)
from sampan.wire.buildkit.protobuf import decode, encode, unpack_integers

_STDIN_QUEUE_SIZE = 16  # maximum queued stdin messages per process

log = logging.getLogger(__name__)

StartProcess = Callable[[InitMessage], Awaitable[ContainerProcess]]


class ExecProcesses:
    """The processes of one ExecProcess call, by the ids that the client assigned."""

    def __init__(self, stream: GrpcStream, start: StartProcess) -> None:
        self._stream = stream
        self._start = start
        self._processes: dict[str, _Process] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._send_lock = asyncio.Lock()  # the frames of large messages must not interleave

    async def run(self) -> None:
        """Handle the client's messages until it stops sending and all processes have exited.

        Raises InvalidArgument, NotFound or AlreadyExists for an invalid message.
        """
        try:
            while (data := await self._stream.receive()) is not None:
                await self._handle_message(decode(ExecMessage, data))
            if self._tasks:
                await asyncio.wait(self._tasks)
        finally:
            for task in self._tasks:
                task.cancel()
            if self._tasks:
                await asyncio.wait(self._tasks)

    async def _handle_message(self, message: ExecMessage) -> None:
        """Start a process for an Init message; pass any other message to its process.

        Raises InvalidArgument without a process id, AlreadyExists for a second Init, and NotFound
        for an unknown process.
        """
        name = message.ProcessID
        if not name:
            raise InvalidArgument("ProcessID required")
        process = self._processes.get(name)
        if message.Init is not None:
            if process is not None:
                raise AlreadyExists(f"Process {name} already exists")
            process = self._processes[name] = _Process(name, self._send)
            task = asyncio.ensure_future(process.run(self._start(message.Init), message.Init))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
        elif process is None:
            raise NotFound(f'IO for process "{name}" not found')
        else:
            await process.enqueue(message)

    async def _send(self, message: ExecMessage) -> None:
        async with self._send_lock:
            await self._stream.send(encode(message))


class _Process:
    def __init__(self, name: str, send: Callable[[ExecMessage], Awaitable[None]]) -> None:
        self._name = name
        self._send = send
        self._input: asyncio.Queue[FdMessage] = asyncio.Queue(_STDIN_QUEUE_SIZE)
        self._control_messages: asyncio.Queue[ExecMessage] = asyncio.Queue()
        self._exited = False

    async def enqueue(self, message: ExecMessage) -> None:
        """Queue input, a signal or a resize; wait while the input queue is full.

        Does nothing after the process has exited. Raises InvalidArgument for a bad signal or file
        descriptor.
        """
        if self._exited:
            return
        if message.File is None:
            if message.Signal is not None:
                parse_signal(message.Signal.Name)
            self._control_messages.put_nowait(message)
        elif message.File.Fd != 0:
            raise InvalidArgument(f"fd {message.File.Fd} unavailable to write")
        else:
            await self._input.put(message.File)

    async def run(self, starting: Awaitable[ContainerProcess], request: InitMessage) -> None:
        """Start the process, forward its output, and send its exit status or error.

        Always sends Started first, and finally an EOF for each requested output, Exit and Done.
        Errors are sent in Exit, not raised.
        """
        open_fds = {1, 2} & set(unpack_integers(request.Fds))
        exit_message = ExitMessage()
        try:
            # Send Started first. A client that pipes two processes together starts the second
            # before reading the first one's output, and receives nothing more until it reads it.
            await self._send(ExecMessage(self._name, Started=Empty()))
            code = await self._relay_io(await starting, open_fds)
            exit_message = _make_exit(code, f"exit code: {code}") if code else exit_message
        except SampanError as error:
            exit_message = _make_exit(UNKNOWN_EXIT_CODE, error.message)
        except Exception as error:  # the client always needs an Exit message
            log.exception("a client's program failed")
            exit_message = _make_exit(UNKNOWN_EXIT_CODE, f"{type(error).__name__}: {error}")
        finally:
            self._exited = True
            while not self._input.empty():  # unblock a waiting `enqueue`
                self._input.get_nowait()
        for fd in sorted(open_fds):
            await self._send(ExecMessage(self._name, File=FdMessage(fd, EOF=True)))
        await self._send(ExecMessage(self._name, Exit=exit_message))
        await self._send(ExecMessage(self._name, Done=Empty()))

    async def _relay_io(self, process: ContainerProcess, open_fds: set[int]) -> int:
        """Relay input, signals and output until the process exits, and return its exit code.

        Output for descriptors outside `open_fds` is dropped. Kills the process on cancellation or
        error.
        """
        tasks = [
            asyncio.ensure_future(self._forward_stdin(process)),
            asyncio.ensure_future(self._apply_control_messages(process)),
        ]
        code = None
        try:
            async for data, is_stderr in process.output():
                fd = 2 if is_stderr else 1
                if fd in open_fds:
                    await self._send(ExecMessage(self._name, File=FdMessage(fd, Data=data)))
            code = await process.wait()
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
            if code is None:
                await run_shielded(lambda: _kill(process), what="a program whose client has gone")
        return code

    async def _forward_stdin(self, process: ContainerProcess) -> None:
        """Write the client's queued input to the process's stdin, until EOF."""
        while True:
            message = await self._input.get()
            if message.Data:
                await process.write(message.Data)
            if message.EOF:
                process.close_input()
                return

    async def _apply_control_messages(self, process: ContainerProcess) -> None:
        """Apply the client's resize and signal requests until cancelled; failures are logged."""
        while True:
            message = await self._control_messages.get()
            try:
                if message.Resize is not None:
                    await process.resize(message.Resize.Rows, message.Resize.Cols)
                elif message.Signal is not None:
                    await process.kill(parse_signal(message.Signal.Name))
            except SampanError as error:  # it has just ended
                log.debug("order for a program of a client: %s", error)


async def _kill(process: ContainerProcess) -> None:
    """Send SIGKILL to the process, and ignore a SampanError."""
    with suppress(SampanError):  # it has just ended
        await process.kill(signal.SIGKILL)


def _make_exit(code: int, text: str) -> ExitMessage:
    return ExitMessage(code, Status(Code.UNKNOWN, text))
