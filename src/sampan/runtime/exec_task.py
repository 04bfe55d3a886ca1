"""One more process in a running container, seen from the daemon, and how its monitor is asked."""

import asyncio
import json
from collections.abc import Awaitable, Callable
from typing import Any

from sampan.lib.dataclass import dataclass
from sampan.runtime.streams import TaskStream
from sampan.runtime.task_spec import ExecSpec

LARGEST_EXTENT = 0xFFFF  # struct winsize has 16 bits for each


@dataclass(slots=True, eq=False, repr=False)
class ExecTask:
    """A process started by `Task.exec`. `call` asks the container's monitor."""

    id: str
    call: Callable[..., Awaitable[object]]
    stream: TaskStream
    pid: int
    exit_code: "asyncio.Future[int]"

    async def wait(self) -> int:
        """Wait for the process and return its exit code; 137 if the container's monitor was
        killed.
        """
        return await asyncio.shield(self.exit_code)

    async def resize(self, rows: int, columns: int) -> None:
        await self.call("resize", exec=self.id, rows=rows, columns=columns)

    async def kill(self, number: int) -> None:
        await self.call("kill", exec=self.id, signal=number)


def make_request(spec: ExecSpec) -> dict[str, Any]:
    """Return the request that asks a container's monitor to start the exec."""
    process = {**spec.process, "terminal": spec.terminal}
    # monitors of earlier versions don't survive a size that is no size
    rows, columns = (min(extent, LARGEST_EXTENT) for extent in spec.console_size)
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
    }
