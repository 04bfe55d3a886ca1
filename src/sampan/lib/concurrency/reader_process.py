"""Parse untrusted input in a subprocess with CPU time and memory limits.

    run_reader(module, ...)  ->  python -m module  ->  serve_reader(work)  ->  its result as JSON

Corrupt, endless or oversized input fails only that call. Cancelling the caller kills the
subprocess. Readers are the OOM killer's first choice, and are killed when their parent exits.
"""

import asyncio
import ctypes
import os
import resource
import signal
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from subprocess import PIPE
from typing import BinaryIO

import msgspec

from sampan.errors import DataLoss, SampanError
from sampan.lib.concurrency.workers import Workers

MAX_CPU_TIME_S = 300  # CPU time
MAX_MEMORY_BYTES = 1 << 30
MAX_RESULT_BYTES = 64 << 20
_MAX_REASON_LENGTH = 300  # characters
_PDEATHSIG = 1


class ReaderFailed(DataLoss):
    """The reader's process has failed, or has exceeded a limit."""


async def run_reader(
    module: str,
    *arguments: str,
    workers: Workers,
    write_input: Callable[[BinaryIO], None] | None = None,
) -> bytes:
    """Run `module`, whose main calls `serve_reader`, and return its JSON output.

    `write_input` writes the process's standard input, in a thread; its error takes precedence. If
    the process fails, raises ReaderFailed with the last line of its stderr, or with the CPU time
    limit.
    """
    command = [sys.executable, "-P", "-m", module, *arguments]
    read_fd, write_fd = os.pipe()
    with os.fdopen(write_fd, "wb") as file:
        try:
            process = await asyncio.create_subprocess_exec(
                *command, stdin=read_fd, stdout=PIPE, stderr=PIPE
            )
        finally:
            os.close(read_fd)
        try:
            feed_task = asyncio.ensure_future(workers.run(_write_and_close, file, write_input))
            stdout, stderr = await process.communicate()
        finally:
            with suppress(ProcessLookupError):
                process.kill()
            await process.wait()
            await asyncio.wait([feed_task])
    feed_task.result()
    if process.returncode == 0:
        return stdout
    reason = stderr.decode("utf-8", "replace").strip().rpartition("\n")[2]
    if process.returncode == -signal.SIGXCPU:
        reason = f"reading it takes more than {MAX_CPU_TIME_S} seconds"
    raise ReaderFailed(reason or f"the reader process exited with status {process.returncode}")


def _write_and_close(file: BinaryIO, write_input: Callable[[BinaryIO], None] | None) -> None:
    """Let `write_input` write to the child's input `file`, then close it; ignore a broken pipe."""
    with suppress(BrokenPipeError), file:  # the reader needs no more input
        if write_input is not None:
            write_input(file)


def serve_reader(work: Callable[[], object]) -> None:
    """Set resource limits, run `work` and print its result as JSON.

    Also lowers the process's priority and disables core dumps. On failure, including an oversized
    result, prints a short reason to stderr and exits with status 1.
    """
    ctypes.CDLL(None).prctl(_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
    with suppress(OSError):
        Path("/proc/self/oom_score_adj").write_text("1000")
    os.nice(10)
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    resource.setrlimit(resource.RLIMIT_CPU, (MAX_CPU_TIME_S, MAX_CPU_TIME_S + 1))
    resource.setrlimit(resource.RLIMIT_AS, (MAX_MEMORY_BYTES, MAX_MEMORY_BYTES))
    try:
        output = _encode(work())
    except MemoryError:
        sys.exit(f"reading it takes more than {MAX_MEMORY_BYTES >> 20} MB of memory")
    except SampanError as error:
        sys.exit(error.message[:_MAX_REASON_LENGTH])
    except Exception as error:  # noqa: BLE001 - process boundary: blame the input
        sys.exit(f"{type(error).__name__}: {error}"[:_MAX_REASON_LENGTH])
    sys.stdout.buffer.write(output)


def _encode(result: object) -> bytes:
    """Encode the result as JSON; raise MemoryError if it is too large."""
    data = msgspec.json.encode(result)
    if len(data) > MAX_RESULT_BYTES:
        raise MemoryError
    return data
