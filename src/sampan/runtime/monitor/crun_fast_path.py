"""Do the work of `crun start` and `crun delete` in the monitor, to save two spawns per container.

These two calls spend most of their time loading the program and reading the configuration again.
The container itself was created by `crun create`, and waits on a FIFO for one byte:

    <root>/<id>/exec.fifo    read by the container's process; gone once it has been started
    <root>/<id>/             crun's state; without it crun doesn't know the container

This layout holds from crun 1.0 to 1.29 (libcrun_status_write_exec_fifo, libcrun_container_delete).
With another runtime, custom options or any unexpected state (such as a process left in the cgroup),
the methods return False. The caller then runs crun, which continues from the partial state. systemd
removes its own cgroups once they are empty; see linux/scopes.py.
"""

from __future__ import annotations

import os

CGROUP_ROOT = "/sys/fs/cgroup"
_SYSTEMD_CGROUP_FLAG = "--systemd-cgroup"


class CrunFastPath:
    """A shortcut for crun's start and delete. `cgroup` is the container's group, "" if unknown."""

    def __init__(self, argv: list[str], cgroup: str, cgroup_root: str = CGROUP_ROOT) -> None:
        self._is_scope = _SYSTEMD_CGROUP_FLAG in argv
        options = [arg for arg in argv[1:] if arg != _SYSTEMD_CGROUP_FLAG]
        has_only_root = len(options) == 2 and options[0] == "--root"
        self._root = options[1] if has_only_root and os.path.basename(argv[0]) == "crun" else ""
        self._cgroup = cgroup.lstrip("/")
        self._cgroup_root = cgroup_root

    def start(self, container_id: str) -> bool:
        """Start a created container. Return False if `crun start` has to do it."""
        if not self._root:
            return False
        fifo = f"{self._root}/{container_id}/exec.fifo"
        try:
            pipe = os.open(fifo, os.O_WRONLY | os.O_NONBLOCK | os.O_CLOEXEC)  # fails if it's dead
            try:
                os.unlink(fifo)
                os.write(pipe, b"\0")
            finally:
                os.close(pipe)
        except OSError:
            return False
        return True

    def delete(self, container_id: str) -> bool:
        """Remove an exited container's state and cgroup; return False if crun has to."""
        if not self._root or not self._cgroup:
            return False
        state_dir = f"{self._root}/{container_id}"
        try:
            for directory in self._list_cgroup_dirs():
                if not self._is_scope:
                    _remove_cgroup(directory)
                elif not _is_cgroup_empty(directory):
                    return False
            for name in os.listdir(state_dir):
                os.unlink(f"{state_dir}/{name}")
            os.rmdir(state_dir)
        except OSError:
            return False
        return True

    def _list_cgroup_dirs(self) -> list[str]:
        """Return the group's directory in each hierarchy that is mounted now."""
        if os.path.exists(f"{self._cgroup_root}/cgroup.controllers"):  # version 2
            return [f"{self._cgroup_root}/{self._cgroup}"]
        names = os.listdir(self._cgroup_root)
        return [f"{self._cgroup_root}/{name}/{self._cgroup}" for name in names]


def _remove_cgroup(directory: str) -> None:
    """Remove a cgroup's directory, if it exists."""
    try:
        os.rmdir(directory)
    except (FileNotFoundError, NotADirectoryError):
        return  # not in this hierarchy, or already removed through a co-mounted controller


def _is_cgroup_empty(directory: str) -> bool:
    """Return whether a cgroup v2 has no processes, or no longer exists."""
    try:
        with open(f"{directory}/cgroup.events", "rb") as source:
            return b"populated 0" in source.read()
    except OSError:
        return not os.path.exists(directory)
