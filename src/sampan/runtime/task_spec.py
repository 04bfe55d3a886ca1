"""Task and exec specifications, and exit statuses."""

from pathlib import Path
from typing import Any

from msgspec import Struct, field

from sampan.errors import Internal


class LogTarget(Struct, frozen=True, kw_only=True):
    """The path and rotation of a json-file log that a monitor writes."""

    path: Path
    max_size_bytes: int | None = None  # None: never rotated
    max_files: int = 1
    compress: bool = False
    attrs: dict[str, str] = field(default_factory=dict)  # added to every record


class RemoteLog(Struct, frozen=True, kw_only=True):
    """The settings of a remote log driver, built by its module in `logs`, and of its queue."""

    driver: str
    settings: dict[str, Any]
    buffer_bytes: int = 100 << 20  # size limit of the disk queue
    drops: bool = False  # a full queue drops lines, instead of temporarily blocking output
    cache: LogTarget | None = None  # a copy that can be read back


class ContainerTaskSpec(Struct, frozen=True, kw_only=True):
    """One run of a container. `bundle` holds config.json; `state_dir` is created for the task."""

    id: str
    bundle: Path
    state_dir: Path
    runtime_path: str = "/usr/bin/crun"
    runtime_args: tuple[str, ...] = ()
    terminal: bool = False
    open_stdin: bool = False
    stdin_once: bool = False
    console_size: tuple[int, int] = (0, 0)  # rows, columns
    log: LogTarget | RemoteLog | None = None
    cgroup_path: str = ""  # as in the spec's linux.cgroupsPath; empty: no OOM detection
    spool_dir: Path | None = None  # for output that a stalled client hasn't read


class ExecSpec(Struct, frozen=True, kw_only=True):
    """An exec process in a running container; `process` is an OCI process object."""

    id: str
    process: dict[str, Any]
    terminal: bool = False
    stdin: bool = False
    stdout: bool = True
    stderr: bool = True
    console_size: tuple[int, int] = (0, 0)
    terminal_owner: int | None = None  # the uid, if it isn't that of the container's own process


class ExitStatus(Struct, frozen=True):
    code: int  # 128 + n after signal n
    exited_ns: int
    oom_killed: bool = False
    # Already reported through ContainerTask.on_oom.
    oom_reported: bool = field(name="oom_told", default=False)
    oom_ns: int = 0  # when memory last ran out; 0 if unknown
    oom_at_limit: bool = False  # the container hit its own limit, not the host's


class LaunchFailed(Internal):
    """The OCI runtime couldn't start the process; `exit_code` is what Docker shows for it."""

    def __init__(self, message: str, exit_code: int) -> None:
        super().__init__(message)
        self.exit_code = exit_code
