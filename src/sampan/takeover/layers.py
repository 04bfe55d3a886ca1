"""Copy a container's changed files and logs to its successor.

Both engines keep the changes in the upper directory of an overlay mount, which is copied as it is,
deletions included. Docker on containerd's store doesn't name that directory: it is found by the
mount that exists while the engine exports the container. Failing that, the API lists the changed
paths, and `export` has their content.
"""

import os
import re
import shutil
import tarfile
from collections.abc import Iterable, Iterator
from io import BufferedReader, RawIOBase
from pathlib import Path
from typing import Any, cast

from sampan.client.api import Client
from sampan.client.exchange import quote
from sampan.lib.tar.reader import TarReader
from sampan.linux.beneath import open_beneath
from sampan.linux.idmap import IdMap
from sampan.runtime.placeholders import find_placeholders
from sampan.store.trees.entry_owners import OwnerTranslation, make_extract_transform
from sampan.store.trees.extractor import Extractor
from sampan.store.trees.tree_copy import IDENTITY_TRANSLATION, Progress, TreeCopy, remove_entry
from sampan.takeover.bodies import Json
from sampan.takeover.processes import find_listener_pid

_KIND_DELETED = 2  # Kind of GET /containers/{id}/changes
_WHITEOUT_PREFIX = ".wh."


def read_upper_path(container: Json) -> Path | None:
    """Return the container's upper directory, if its `inspect` response has one."""
    data = (container.get("GraphDriver") or {}).get("Data") or {}
    return Path(data["UpperDir"]) if data.get("UpperDir") else None


def find_upper(client: Client, container: Json) -> Path | None:
    """Return a stopped container's upper directory, or None if it can't be found.

    If `inspect` doesn't name it, starts an export, reads the engine's mounts, and aborts the
    export.
    """
    if upper := read_upper_path(container):
        return upper
    exported = client.call("GET", f"/containers/{quote(container['Id'])}/export")
    try:
        mounts = Path(f"/proc/{find_listener_pid(client.endpoint.path)}/mountinfo").read_text()
    finally:
        exported.close()  # only the mount was needed, not the archive
    return parse_upper_from_mountinfo(mounts, container["Id"])


def parse_upper_from_mountinfo(mounts: str, container_id: str) -> Path | None:
    """Return the upper directory of the container's overlay in the mountinfo `mounts`.

    Returns None if there is no such mount, or the directory doesn't exist.
    """
    match = re.search(
        rf"^(?:\S+ ){{4}}\S*/{container_id} .* - overlay \S+ (?:\S*,)?upperdir=([^,\s]+)",
        mounts,
        re.MULTILINE,
    )
    if match is None:
        return None
    path = Path(re.sub(r"\\([0-7]{3})", lambda octal: chr(int(octal[1], 8)), match[1]))
    return path if path.is_dir() else None


def copy_upper(
    container: Json,
    target: Path,
    progress: Progress,
    translation: OwnerTranslation = IDENTITY_TRANSLATION,
) -> None:
    """Copy the container's upper directory, without the mount points that the engine made there."""
    data = container["GraphDriver"]["Data"]
    source = Path(data["UpperDir"])
    TreeCopy(source, target, progress, translation).run()
    if lowers := data.get("LowerDir"):
        _remove_paths(
            target, find_placeholders(source, [Path(lower) for lower in lowers.split(":")])
        )


def _remove_paths(target: Path, paths: Iterable[str]) -> None:
    """Remove the `paths` below `target`, deepest first, without leaving `target`."""
    for path in sorted(paths, key=len, reverse=True):  # a directory's content goes first
        parent, _, name = path.rpartition("/")
        dir_fd = open_beneath(target, parent or ".", os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            remove_entry(dir_fd, name)
        finally:
            os.close(dir_fd)


def save_changes(client: Client, container: Json, path: Path) -> None:
    """Save the container's changed files as a layer's archive at `path`, unless that exists.

    Deletions become whiteouts. The file appears only when it is complete.
    """
    if path.exists():
        return
    name = quote(container["Id"])
    changes = client.get(f"/containers/{name}/changes") or []
    changed = {change["Path"].lstrip("/") for change in changes if change["Kind"] != _KIND_DELETED}
    temp_path = path.with_suffix(".tar.part")
    with tarfile.open(temp_path, "w", format=tarfile.PAX_FORMAT) as out:
        for change in changes:
            if change["Kind"] == _KIND_DELETED:
                directory, _, base = change["Path"].lstrip("/").rpartition("/")
                out.addfile(tarfile.TarInfo(f"{directory}/{_WHITEOUT_PREFIX}{base}".lstrip("/")))
        if changed:
            response = client.call("GET", f"/containers/{name}/export")
            _copy_members(response.iter_chunks(), out, changed)
    temp_path.rename(path)


def _copy_members(chunks: Iterator[bytes], out: tarfile.TarFile, names: set[str]) -> None:
    """Copy the members with these `names` from the tar stream `chunks` to `out`."""
    stream = cast("Any", BufferedReader(_ChunkReader(chunks), 1 << 20))
    with tarfile.open(fileobj=stream, mode="r|") as source:
        for member in source:
            if member.name.removeprefix("./").strip("/") in names:
                out.addfile(member, source.extractfile(member) if member.isreg() else None)


def apply_changes(path: Path, target: Path, ids: IdMap | None = None) -> None:
    """Unpack a `save_changes` archive into an upper directory, with owners shifted by `ids`."""
    remap = make_extract_transform(ids) if ids else None
    with path.open("rb") as file, Extractor(target, layer=True) as extractor:
        reader = TarReader(file)
        for entry in reader:
            extractor.add(remap(entry) if remap else entry, reader)
        extractor.finish()


def copy_logs(source: Json, target_dir: Path) -> None:
    """Copy a container's json-file logs, including rotated ones, into `target_dir` if it exists.

    In the file names, the container's ID is replaced by the name of `target_dir`.
    """
    log_path = Path(source.get("LogPath") or "/")
    if source["HostConfig"]["LogConfig"]["Type"] == "json-file" and target_dir.is_dir():
        for path in log_path.parent.glob(f"{source['Id']}-json.log*"):
            if path.is_file():
                shutil.copy2(path, target_dir / path.name.replace(source["Id"], target_dir.name))


class _ChunkReader(RawIOBase):
    """Adapts an iterator of byte chunks to a readable file."""

    def __init__(self, chunks: Iterator[bytes]) -> None:
        super().__init__()
        self._chunks = chunks
        self._buffered = b""

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:  # a memoryview, whose type has no name here
        while not self._buffered:
            chunk = next(self._chunks, None)
            if chunk is None:
                return 0
            self._buffered = chunk
        count = min(len(buffer), len(self._buffered))
        buffer[:count] = self._buffered[:count]
        self._buffered = self._buffered[count:]
        return count
