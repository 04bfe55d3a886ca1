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
from sampan.lib.labels import SOCKET_LEVELS, fold
from sampan.lib.log import fields

log = logging.getLogger(__name__)

FILE = "sockets.json"
_NAME = r"[a-zA-Z0-9][a-zA-Z0-9_.-]{0,39}"


class HostSocket(Struct, frozen=True, omit_defaults=True):
    """`Group` may use the socket; by default, the main socket's group. `Path` isn't stored."""

    Name: str
    Level: str
    Group: str = ""
    Path: str = ""


class HostSockets:
    def __init__(self, *, data_root: Path, listeners: SocketListeners, workers: Workers) -> None:
        self._file = data_root / FILE
        self._listeners = listeners
        self._workers = workers
        self._known: dict[str, HostSocket] = {}
        self._changing = asyncio.Lock()

    async def load(self) -> None:
        """Open the stored sockets that aren't open yet: at startup, and after a restore.

        Logs and skips a socket that can't be opened.
        """
        async with self._changing:
            for wanted in await self._workers.run(self._read):
                if wanted.Name not in self._known:
                    self._known[wanted.Name] = wanted
                    try:
                        await self._open(wanted)
                    except SampanError as error:
                        log.warning(fields("socket.not_opened", name=wanted.Name, reason=error))

    def _read(self) -> list[HostSocket]:
        """Return the stored sockets. A corrupt file is logged and treated as empty."""
        try:
            return msgspec.json.decode(self._file.read_bytes(), type=list[HostSocket])
        except FileNotFoundError:
            return []
        except msgspec.DecodeError as error:  # must not prevent the engine from starting
            log.warning(fields("socket.file_damaged", file=self._file, reason=error))
            return []

    async def create(self, asked: HostSocket) -> HostSocket:
        """Open and store a restricted socket. Raises InvalidArgument and AlreadyExists."""
        wanted = HostSocket(asked.Name, fold(asked.Level), asked.Group)
        async with self._changing:
            if wanted.Name in self._known:
                raise AlreadyExists(f"socket {wanted.Name} already exists")
            await self._workers.run(_check_passage, self._listeners.folder.parent, wanted.Group)
            await self._open(wanted)
            try:
                await self._store({**self._known, wanted.Name: wanted})
            except BaseException:
                self._listeners.close(f"{wanted.Name}.sock")
                raise
        return self._describe(wanted)

    async def remove(self, name: str) -> None:
        """Remove a socket, and disconnect its clients. Raises NotFound."""
        async with self._changing:
            if name not in self._known:
                raise NotFound(f"no such socket: {name}")
            await self._store(
                {key: host_socket for key, host_socket in self._known.items() if key != name}
            )
            self._listeners.close(f"{name}.sock")

    def describe_all(self) -> list[HostSocket]:
        return [self._describe(self._known[name]) for name in sorted(self._known)]

    def _describe(self, known: HostSocket) -> HostSocket:
        return replace(known, Path=str(self._listeners.folder / f"{known.Name}.sock"))

    async def _open(self, wanted: HostSocket) -> None:
        """Validate the socket and listen on it. Raises InvalidArgument and SystemFailed."""
        if not re.fullmatch(_NAME, wanted.Name):
            raise InvalidArgument(f"invalid socket name {wanted.Name!r}: use {_NAME}")
        if wanted.Level not in SOCKET_LEVELS:
            raise InvalidArgument(f"invalid level {wanted.Level!r}: use {', '.join(SOCKET_LEVELS)}")
        gid = await self._workers.run(_find_gid, wanted.Group)
        access = SocketAccess(wanted.Name, wanted.Level)
        try:
            self._listeners.open(f"{wanted.Name}.sock", access, gid=gid)
        except OSError as error:
            raise SystemFailed(error) from error

    async def _store(self, known: dict[str, HostSocket]) -> None:
        await self._workers.run(write_atomic, self._file, msgspec.json.encode([*known.values()]))
        self._known = known


def _check_passage(exec_root: Path, group: str) -> None:
    """Raise InvalidArgument if the group certainly can't traverse the path to the sockets."""
    gid = _find_gid(group)
    if gid <= 0:
        return
    exec_root = exec_root.resolve()
    for folder in (exec_root, *exec_root.parents):
        facts = folder.stat()
        needed = stat.S_IXGRP if facts.st_gid == gid else stat.S_IXOTH
        if facts.st_mode & needed or facts.st_uid != 0:  # its owner may be in the group
            continue
        if "system.posix_acl_access" not in os.listxattr(folder):
            raise InvalidArgument(
                f"the group {group} couldn't access its socket: it has no search permission on "
                f"{folder}",
                hint=f"chmod go+x {folder}",
            )


def _find_gid(group: str) -> int:
    """Return the id of a group, given by name or number; -1 for none. Blocks."""
    if not group or re.fullmatch(r"[0-9]{1,9}", group):
        return int(group or -1)
    try:
        return grp.getgrnam(group).gr_gid
    except (KeyError, ValueError):
        raise InvalidArgument(f"no such group on the engine's host: {group}") from None
