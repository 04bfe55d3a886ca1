"""Keeps the processes of a debug session away from the target's PID 1.

An orphan normally becomes a child of PID 1. PostgreSQL takes such a child for its own, and starts
crash recovery when the child is killed. So the command runs below a subreaper:

    tini -s            adopts and reaps the orphans; exits with the supervisor's status
      supervisor       a shell that runs the command, then kills the orphans
        command
"""

import os
import shutil
import signal
from contextlib import suppress
from pathlib import Path

_REAPER_NAME = "tini"
_SUPERVISOR_NAME = "debug-supervisor"
_SET_PATH = 'export PATH="${PATH:+$PATH:}$1"; shift'
# Uses only shell builtins after the command, because the tools may have been removed by then.
# `kill` succeeds for a zombie, so the loop ends only when tini has reaped every orphan.
_SUPERVISOR = f"""{_SET_PATH}
trap : HUP INT QUIT TERM
case $#:$1 in
1:sh | 1:*/sh | 1:bash | 1:*/bash) ;;
*) trap '' TSTP ;; # only an interactive shell can resume a process after Ctrl-Z
esac
(exec "$@")
status=$?
again=1
while [ "$again" ]; do
    again=
    read -r pids </proc/$PPID/task/$PPID/children
    for pid in $pids; do
        [ $pid = $$ ] && continue
        if kill -KILL $pid || [ ! -e /proc/$pid ]; then again=1; fi
    done
done 2>/dev/null
exit $status
"""
NO_REAPER_NOTICE = (
    "Warning: the engine's host has no static tini. Processes that outlive this shell become "
    "children of the container's main process, which can crash PostgreSQL. Install tini."
)


def install_supervisor(reaper: Path, directory: Path) -> None:
    """Copy tini and the supervisor's script to the directory of the tools. Blocks."""
    shutil.copyfile(reaper, directory / _REAPER_NAME).chmod(0o755)
    script = directory / _SUPERVISOR_NAME
    script.write_text(_SUPERVISOR)
    script.chmod(0o644)


def wrap_command(command: list[str] | None, tools_dir: str, *, is_supervised: bool) -> list[str]:
    """Return the arguments that run a command, by default a shell, with the tools in its PATH."""
    shell = f"{tools_dir}/sh"
    arguments = [tools_dir, *(command or [shell])]
    if not is_supervised:
        return [shell, "-c", f'{_SET_PATH}; exec "$@"', "debug", *arguments]
    script = f"{tools_dir}/{_SUPERVISOR_NAME}"
    return [f"{tools_dir}/{_REAPER_NAME}", "-s", "--", shell, script, *arguments]


def kill_supervised_command(reaper_pid: int) -> None:
    """Kill the command, so that its supervisor kills the orphans and exits. Blocks."""
    for supervisor in _list_children(reaper_pid)[:1]:  # orphans are listed after it
        for command in _list_children(supervisor):
            kill_tree(command)
        with suppress(ProcessLookupError):
            os.kill(supervisor, signal.SIGCONT)


def kill_tree(root_pid: int) -> None:
    """Send SIGKILL to a process and its descendants, skipping those that have exited. Blocks."""
    pending = [root_pid]
    while pending:
        pid = pending.pop()
        pending += _list_children(pid)
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


def _list_children(pid: int) -> list[int]:
    children: list[int] = []
    with suppress(FileNotFoundError, ProcessLookupError):  # a thread has just exited
        for listing in Path(f"/proc/{pid}/task").glob("*/children"):
            children += map(int, listing.read_text().split())
    return children
