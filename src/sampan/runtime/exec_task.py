"""The daemon's handle for an exec process, and the monitor request that starts it.

crun 1.8.1 (Debian 12) gives an exec's terminal to the user of the container's own process, which it
reads from its copy of the configuration. So an exec as another user gets its own state directory:

    <task's state directory>/owner-<uid>/<container>/config.json    with the uid changed
    <task's state directory>/owner-<uid>/<container>/...            links to crun's other files

The links are needed: without its files, crun would run the exec without a seccomp filter.
"""

import asyncio
import json
import os
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

from sampan.lib.structs import BaseComponent
from sampan.runtime.streams import TaskStream
from sampan.runtime.task_spec import ExecSpec

MAX_TERMINAL_SIZE = 0xFFFF  # struct winsize has 16 bits for each


class ExecTask(BaseComponent):
    """A process started by `ContainerTask.exec`. `call` sends a request to the monitor."""

    id: str
    call: Callable[..., Awaitable[object]]
    stream: TaskStream
    pid: int
    exit_code: "asyncio.Future[int]"

    async def wait(self) -> int:
        """Wait for the process and return its exit code; 137 if the monitor was killed."""
        return await asyncio.shield(self.exit_code)

    async def resize(self, rows: int, columns: int) -> None:
        """Ask the monitor to resize the process's terminal."""
        await self.call("resize", exec=self.id, rows=rows, columns=columns)

    async def kill(self, signal_number: int) -> None:
        """Ask the monitor to send a signal to the process."""
        await self.call("kill", exec=self.id, signal=signal_number)


def make_exec_request(spec: ExecSpec) -> dict[str, Any]:
    """Return the request that asks a container's monitor to start the exec.

    `process` is the OCI process as JSON text, with `consoleSize` for a terminal of known size. Rows
    and columns are capped at 65535.
    """
    process = {**spec.process, "terminal": spec.terminal}
    # Monitors of earlier versions crash on an out-of-range size.
    rows, columns = (min(size, MAX_TERMINAL_SIZE) for size in spec.console_size)
    if spec.terminal and rows and columns:  # it may run before we could set the size
        process["consoleSize"] = {"height": rows, "width": columns}
    return {
        "op": "exec",
        "id": spec.id,
        "process": json.dumps(process),
        "terminal": spec.terminal,
        "stdin": spec.stdin,
        "stdout": spec.stdout,
        "stderr": spec.stderr,
        "rows": rows,
        "columns": columns,
        "oom_score_adj": process.get("oomScoreAdj"),
    }


def ensure_crun_root(state_dir: Path, crun_state: Path, uid: int) -> Path:
    """Return crun's `--root` for an exec as `uid`, creating the directory if needed. Blocks."""
    root = state_dir / f"owner-{uid}"
    directory = root / crun_state.name
    if directory.exists():
        return root
    config = json.loads((crun_state / "config.json").read_bytes())
    config["process"]["user"]["uid"] = uid
    staging = state_dir / f".owner-{uid}-{os.urandom(4).hex()}"
    (staging / crun_state.name).mkdir(parents=True, mode=0o700)
    (staging / crun_state.name / "config.json").write_text(json.dumps(config))
    for file in crun_state.iterdir():
        if file.name != "config.json":
            (staging / crun_state.name / file.name).symlink_to(file)
    try:
        staging.rename(root)
    except OSError:  # another exec won the race; the leftover is removed with the task
        if not directory.exists():
            raise
    return root
