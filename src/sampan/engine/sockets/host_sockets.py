"""Restricted sockets for host processes: `sampan socket create`, `ls` and `rm`.

    <data-root>/sockets.json    name, level and group of each; backups save this file

The file is the commit point of `create` and `rm`: the next daemon opens exactly the sockets in it.
"""

import asyncio
import grp
import logging
import os
import re
import stat
from pathlib import Path

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from sampan.engine.sockets.listening import SocketAccess, SocketListeners
from sampan.errors import AlreadyExists, InvalidArgument, NotFound, SampanError, SystemFailed
from sampan.lib.atomicfile import write_atomic
from sampan.lib.concurrency.workers import Workers
from sampan.lib.log import fields
from sampan.wire.extensions.labels import SOCKET_LEVELS, normalize_word

log = logging.getLogger(__name__)

SOCKETS_FILE = "sockets.json"
_NAME_PATTERN = r"[a-zA-Z0-9][a-zA-Z0-9_.-]{0,39}"


class HostSocket(Struct, frozen=True, omit_defaults=True):
    """`Group` may use the socket; by default, the main socket's group. `Path` isn't stored."""

    Name: str
    Level: str
    Group: str = ""
    Path: str = ""


class HostSockets:
    def __init__(self, *, data_root: Path, listeners: SocketListeners, workers: Workers) -> None:
        self._file = data_root / SOCKETS_FILE
        self._listeners = listeners
        self._workers = workers
        self._sockets: dict[str, HostSocket] = {}
        self._lock = asyncio.Lock()

    async def load(self) -> None:
        """Open the stored sockets that aren't open yet: at startup, and after a restore.

        A socket that can't be opened is logged, and remains listed.
        """
        async with self._lock:
            for spec in await self._workers.run(self._read):
                if spec.Name not in self._sockets:
                    self._sockets[spec.Name] = spec
                    try:
                        await self._open(spec)
                    except SampanError as error:
                        log.warning(fields("socket.not_opened", name=spec.Name, reason=error))

    def _read(self) -> list[HostSocket]:
        """Return the stored sockets. A missing or corrupt (logged) file counts as empty."""
        try:
            return msgspec.json.decode(self._file.read_bytes(), type=list[HostSocket])
        except FileNotFoundError:
            return []
        except msgspec.DecodeError as error:  # must not prevent the engine from starting
            log.warning(fields("socket.file_damaged", file=self._file, reason=error))
            return []

    async def create(self, request: HostSocket) -> HostSocket:
        """Open and store a restricted socket, or neither; return it with its `Path`.

        Raises AlreadyExists, SystemFailed, and InvalidArgument for a bad name, level or group, or a
        group that can't reach the socket's directory.
        """
        spec = HostSocket(request.Name, normalize_word(request.Level), request.Group)
        async with self._lock:
            if spec.Name in self._sockets:
                raise AlreadyExists(f"socket {spec.Name} already exists")
            await self._workers.run(
                _check_traversable, self._listeners.directory.parent, spec.Group
            )
            await self._open(spec)
            try:
                await self._store({**self._sockets, spec.Name: spec})
            except BaseException:
                self._listeners.close(f"{spec.Name}.sock")
                raise
        return self._describe(spec)

    async def remove(self, name: str) -> None:
        """Remove a socket, and disconnect its clients. Raises NotFound."""
        async with self._lock:
            if name not in self._sockets:
                raise NotFound(f"no such socket: {name}")
            await self._store(
                {key: host_socket for key, host_socket in self._sockets.items() if key != name}
            )
            self._listeners.close(f"{name}.sock")

    def describe_all(self) -> list[HostSocket]:
        """Return all sockets with their paths, sorted by name."""
        return [self._describe(self._sockets[name]) for name in sorted(self._sockets)]

    def _describe(self, spec: HostSocket) -> HostSocket:
        return replace(spec, Path=str(self._listeners.directory / f"{spec.Name}.sock"))

    async def _open(self, spec: HostSocket) -> None:
        """Validate the socket and listen on it. Raises InvalidArgument and SystemFailed."""
        if not re.fullmatch(_NAME_PATTERN, spec.Name):
            raise InvalidArgument(f"invalid socket name {spec.Name!r}: use {_NAME_PATTERN}")
        if spec.Level not in SOCKET_LEVELS:
            raise InvalidArgument(f"invalid level {spec.Level!r}: use {', '.join(SOCKET_LEVELS)}")
        gid = await self._workers.run(_find_gid, spec.Group)
        access = SocketAccess(spec.Name, spec.Level)
        try:
            self._listeners.open(f"{spec.Name}.sock", access, gid=gid)
        except OSError as error:
            raise SystemFailed(error) from error

    async def _store(self, sockets: dict[str, HostSocket]) -> None:
        """Write the sockets to the file atomically, then make them the current ones."""
        await self._workers.run(write_atomic, self._file, msgspec.json.encode([*sockets.values()]))
        self._sockets = sockets


def _check_traversable(exec_root: Path, group: str) -> None:
    """Raise InvalidArgument if the group certainly can't traverse the path to the sockets."""
    gid = _find_gid(group)
    if gid <= 0:
        return
    exec_root = exec_root.resolve()
    for directory in (exec_root, *exec_root.parents):
        status = directory.stat()
        search_bit = stat.S_IXGRP if status.st_gid == gid else stat.S_IXOTH
        if status.st_mode & search_bit or status.st_uid != 0:  # its owner may be in the group
            continue
        if "system.posix_acl_access" not in os.listxattr(directory):
            raise InvalidArgument(
                f"the group {group} couldn't access its socket: it has no search permission on "
                f"{directory}",
                hint=f"chmod go+x {directory}",
            )


def _find_gid(group: str) -> int:
    """Return the id of a group, given by name or number; -1 for "". Blocks.

    Raises InvalidArgument for an unknown name.
    """
    if not group or re.fullmatch(r"[0-9]{1,9}", group):
        return int(group or -1)
    try:
        return grp.getgrnam(group).gr_gid
    except (KeyError, ValueError):
        raise InvalidArgument(f"no such group on the engine's host: {group}") from None
