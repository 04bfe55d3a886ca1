"""Run the child process of one backup job (backup_worker/job.py), and read its lines."""

import asyncio
import logging
import os
import signal
import sys
from collections.abc import AsyncGenerator
from contextlib import suppress
from pathlib import Path

import msgspec

from sampan.engine.backups.model import BackupRequest, JobKind, JobOutcome

log = logging.getLogger(__name__)

_MAX_LINE_BYTES = 1 << 24
NO_OUTCOME = JobOutcome(error="its process ended unexpectedly")


def encode_line(**message: object) -> bytes:
    return msgspec.json.encode(message) + b"\n"


def parse_outcome(line: bytes) -> JobOutcome | None:
    """Return the outcome in a job's output line, or None if it is another kind of line."""
    if not line.startswith(b'{"outcome":'):
        return None
    return msgspec.json.decode(line, type=dict[str, JobOutcome])["outcome"]


async def run_job(
    directory: Path, address: Path, kind: JobKind, request: BackupRequest
) -> AsyncGenerator[bytes, None]:
    """Start a job process and yield its lines, the last of which is always an outcome.

    `log` lines go to the daemon's log instead. Closing the generator kills the job's process group.
    Raises OSError if the process can't be started.
    """
    command = ["-P", "-m", "sampan.backup_worker.job", kind, str(directory), str(address)]
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(
        sys.executable,
        *command,
        stdin=pipe,
        stdout=pipe,
        limit=_MAX_LINE_BYTES,
        start_new_session=True,
    )
    assert process.stdin is not None
    assert process.stdout is not None
    outcome_line = encode_line(outcome=NO_OUTCOME)
    try:
        process.stdin.write(msgspec.json.encode(request) + b"\n")
        while (line := await process.stdout.readline()).endswith(b"\n"):
            if parse_outcome(line):
                outcome_line = line
                break
            if line.startswith(b'{"log":'):
                log.info(msgspec.json.decode(line, type=dict[str, str])["log"])
            else:
                yield line
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        await process.communicate()
    yield outcome_line
