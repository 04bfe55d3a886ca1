"""Explicit bind mounts for submounts, which crun before 1.9 omits in a user namespace.

Each submount gets its own bind mount directly after its parent. The user's nested mounts come later
and cover it. This also avoids "rro", with which such a crun cannot mount what the container's root
user cannot read. Submounts that this user cannot reach are omitted.
"""

import re
import stat
from collections.abc import Iterable, Iterator
from pathlib import Path

from msgspec.structs import replace

from sampan.linux.mounts import list_mounts_below
from sampan.runtime.runtimes import Runtimes, read_version
from sampan.runtime.spec.spec_builder import SpecMount

_FIXED_CRUN_VERSION = (1, 9)


def list_affected_runtimes(runtimes: Runtimes) -> frozenset[str]:
    """Return the runtime names ("" for the default) that refer to a crun before 1.9. Blocks."""
    affected = {name for name, runtime in runtimes.list().items() if _omits_submounts(runtime.path)}
    return frozenset({*affected, ""} if runtimes.default in affected else affected)


def _omits_submounts(program: str) -> bool:
    """Return whether the runtime is a crun before 1.9, whose binds omit submounts."""
    match = (
        re.match(r"(\d+)\.(\d+)", read_version(program)) if Path(program).name == "crun" else None
    )
    return match is not None and (int(match[1]), int(match[2])) < _FIXED_CRUN_VERSION


def add_submount_binds(
    mounts: Iterable[SpecMount], engine_dir: Path, root_ids: tuple[int, int]
) -> tuple[SpecMount, ...]:
    """Add a bind for each mount below a recursive bind, except those under `engine_dir`.

    The option "rro" becomes "ro". `root_ids` are the uid and gid of the container's root on the
    host.
    """
    all_mounts: list[SpecMount] = []
    for mount in mounts:
        options = tuple("ro" if option == "rro" else option for option in mount.options)
        all_mounts.append(replace(mount, options=options))
        if "rbind" in mount.options and Path(mount.source).is_dir():
            all_mounts += _list_submount_binds(mount, engine_dir, root_ids)
    return tuple(all_mounts)


def _list_submount_binds(
    mount: SpecMount, engine_dir: Path, root_ids: tuple[int, int]
) -> Iterator[SpecMount]:
    """Yield a bind for each submount outside `engine_dir` that the container's root can reach.

    The binds are not recursive, and are read-only only if `mount` is "rro".
    """
    source = Path(mount.source).resolve()
    options = tuple(_SUBMOUNT_OPTIONS.get(option, option) for option in mount.options)
    for point in dict.fromkeys(map(Path, list_mounts_below(source))):
        if point == source or point.is_relative_to(engine_dir):
            continue
        ancestors = (source / parent for parent in point.relative_to(source).parents)
        if all(_can_enter(directory, root_ids) for directory in ancestors) and point.exists():
            destination = Path(mount.destination) / point.relative_to(source)
            yield replace(mount, source=str(point), destination=str(destination), options=options)


def _can_enter(directory: Path, user: tuple[int, int]) -> bool:
    """Return whether the directory's mode lets the (uid, gid) `user` enter it; False on error."""
    try:
        directory_stat = directory.stat()
    except OSError:
        return False
    uid, gid = user
    required_bit = stat.S_IXOTH
    if directory_stat.st_uid == uid:
        required_bit = stat.S_IXUSR
    elif directory_stat.st_gid == gid:
        required_bit = stat.S_IXGRP
    return bool(directory_stat.st_mode & required_bit)


_SUBMOUNT_OPTIONS = {"rbind": "bind", "rro": "ro", "ro": "rw"}  # "ro" applies only to the top mount
