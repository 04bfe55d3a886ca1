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

_MENDED = (1, 9)


def find_flat(runtimes: Runtimes) -> frozenset[str]:
    """Return the runtime names ("" for the default) that refer to a crun before 1.9. Blocks."""
    flat_runtimes = {name for name, runtime in runtimes.list().items() if _is_flat(runtime.path)}
    return frozenset({*flat_runtimes, ""} if runtimes.default in flat_runtimes else flat_runtimes)


def _is_flat(program: str) -> bool:
    """Return whether the runtime is a crun before 1.9, whose binds omit submounts."""
    match = (
        re.match(r"(\d+)\.(\d+)", read_version(program)) if Path(program).name == "crun" else None
    )
    return match is not None and (int(match[1]), int(match[2])) < _MENDED


def with_mounts_below(
    mounts: Iterable[SpecMount], own: Path, root: tuple[int, int]
) -> tuple[SpecMount, ...]:
    """Add a bind for each mount below a recursive bind, except those under `engine_dir`.

    `root_ids` are the uid and gid of the container's root on the host.
    """
    all_mounts: list[SpecMount] = []
    for mount in mounts:
        plain = tuple("ro" if word == "rro" else word for word in mount.options)
        all_mounts.append(replace(mount, options=plain))
        if "rbind" in mount.options and Path(mount.source).is_dir():
            all_mounts += _bind_below(mount, own, root)
    return tuple(all_mounts)


def _bind_below(mount: SpecMount, own: Path, root: tuple[int, int]) -> Iterator[SpecMount]:
    """Yield a bind for each submount outside `engine_dir` that the container's root can reach."""
    source = Path(mount.source).resolve()
    options = tuple(_OWN_WORDS.get(word, word) for word in mount.options)
    for point in dict.fromkeys(map(Path, list_mounts_below(source))):
        if point == source or point.is_relative_to(own):
            continue
        way = (source / parent for parent in point.relative_to(source).parents)
        if all(_can_enter(folder, root) for folder in way) and point.exists():
            place = Path(mount.destination) / point.relative_to(source)
            yield replace(mount, source=str(point), destination=str(place), options=options)


def _can_enter(folder: Path, user: tuple[int, int]) -> bool:
    """Return whether the directory's mode lets the (uid, gid) `user` enter it."""
    try:
        directory_stat = folder.stat()
    except OSError:
        return False
    uid, gid = user
    wanted = stat.S_IXOTH
    if directory_stat.st_uid == uid:
        wanted = stat.S_IXUSR
    elif directory_stat.st_gid == gid:
        wanted = stat.S_IXGRP
    return bool(directory_stat.st_mode & wanted)


_OWN_WORDS = {"rbind": "bind", "rro": "ro", "ro": "rw"}  # "ro" applies only to the top mount
