"""`docker top`: the host's `ps`, filtered to the processes of one container.

`ps` runs on the host with the client's arguments (default `-ef`), because the container may not
have `ps`. Rows are kept when their PID column names a process of the container's cgroup.
"""

import subprocess
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from sampan.engine.containers.operation import ContainerOperation
from sampan.errors import Conflict, Internal, InvalidArgument, Unavailable
from sampan.lib.dependencies import PS
from sampan.linux.cgroups import CgroupLayout

PS_TIMEOUT_S = 10


class ProcessTable(Struct, frozen=True):
    titles: tuple[str, ...]
    rows: tuple[tuple[str, ...], ...]


def list_processes(arguments: str, pids: Collection[int]) -> ProcessTable:
    """Run `ps` and keep the rows of `pids`. Raises InvalidArgument when `ps` refuses.

    First tries `-q PIDS`, because some options select other processes ("-x": the user's own).
    Retries without `-q` if the options conflict with it ("aux"). Raises Internal if `ps` is
    missing, and Unavailable if it times out.
    """
    args = arguments.split() or ["-ef"]
    if "\0" in arguments:
        raise InvalidArgument("ps: arguments can't contain null characters")
    try:
        process = _run_ps("-q" + ",".join(map(str, pids)), *args)
        if process.returncode:
            process = _run_ps(*args)
    except FileNotFoundError as error:
        raise Internal("top needs the program ps on the host", hint=PS.hint()) from error
    except subprocess.TimeoutExpired as error:
        raise Unavailable(f"ps didn't answer within {PS_TIMEOUT_S} s") from error
    if process.returncode:
        reason = process.stderr.strip().partition("\n")[0]  # the usage follows
        raise InvalidArgument(f"ps: {reason or process.returncode}")
    return select_rows(process.stdout, pids)


def list_namespace_members(init_pid: int) -> list[int]:
    """Return the PIDs in the mount namespace of `init_pid`, for an engine without cgroups."""
    pids = []
    for entry in Path("/proc").iterdir():
        with suppress(OSError):
            if entry.name.isdecimal() and (entry / "ns/mnt").samefile(f"/proc/{init_pid}/ns/mnt"):
                pids.append(int(entry.name))
    return pids


def _run_ps(*args: str) -> subprocess.CompletedProcess[str]:
    """Run `ps` and capture its output, whatever its exit status.

    Raises TimeoutExpired after `PS_TIMEOUT_S`.
    """
    return subprocess.run(
        ["ps", *args], capture_output=True, text=True, timeout=PS_TIMEOUT_S, check=False
    )


def select_rows(output: str, pids: Collection[int]) -> ProcessTable:
    """Parse the output of `ps` and keep the rows of `pids`.

    The last column keeps its spaces. Raises InvalidArgument if there is no PID column.
    """
    lines = output.splitlines()
    titles = tuple(lines[0].split()) if lines else ()
    if "PID" not in titles:
        raise InvalidArgument("Couldn't find PID field in ps output")
    column = titles.index("PID")
    rows = []
    for line in lines[1:]:
        cells = tuple(line.split(None, len(titles) - 1))
        if len(cells) > column and cells[column].isdecimal() and int(cells[column]) in pids:
            rows.append(cells)
    return ProcessTable(titles, tuple(rows))


class Top(ContainerOperation, kw_only=True):
    layout: CgroupLayout

    async def top(self, reference: str, arguments: str) -> ProcessTable:
        """List a container's processes with the host's `ps`, and publish a `top` event.

        Waits for a start in progress. If the cgroup lists no processes, those of the container's
        mount namespace are used. Raises Conflict if the container is not running, and the errors of
        `list_processes`.
        """
        container = await self.live.starts.get_after_start(self.registry, reference)
        if not container.state.pid:
            raise Conflict(f"Container {container.id} is not running")
        cgroup_path = self.live.get_task(container.id).spec.cgroup_path
        pids = await self.workers.run(self.layout.list_pids, cgroup_path)
        pids = pids or await self.workers.run(list_namespace_members, container.state.pid)
        table = await self.workers.run(list_processes, arguments, frozenset(pids))
        self.publish(container, "top")
        return table
