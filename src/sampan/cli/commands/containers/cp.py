"""`cp`: copy files between a container and the local file system or a tar stream."""

import os
import posixpath
import sys

from sampan.cli.archive import read_chunks, save_body
from sampan.cli.command import Command, Exit
from sampan.cli.commands.containers.cp_paths import (
    ContainerPath,
    CopySource,
    CopyTarget,
    plan_copy,
    rename_root,
    split_spec,
    stat_local_source,
    stat_local_target,
)
from sampan.cli.commands.containers.lifecycle import container_path as api_path
from sampan.cli.context import Context
from sampan.cli.type_hints import Iterator
from sampan.client.errors import EngineError
from sampan.client.exchange import Response
from sampan.lib.text.flags import Flag, Flags


class _ResponseReader:
    """A file-like reader for a response body."""

    def __init__(self, response: Response) -> None:
        self._chunks = response.iter_chunks()
        self._buffer = b""

    def read(self, size: int, /) -> bytes:
        """Return at most `size` bytes from the current chunk, or b"" at the end."""
        if not self._buffer:
            self._buffer = next(self._chunks, b"")
        part = self._buffer[:size]
        self._buffer = self._buffer[size:]
        return part


def _stat_container_path(context: Context, container: str, path: str) -> ContainerPath | None:
    """Return the engine's description of a path in a container, or None if it fails."""
    try:
        response = context.client.call(
            "HEAD", api_path(container, "/archive"), query=[("path", path)]
        )
    except EngineError:
        return None
    response.close()
    return ContainerPath(response)


def _resolve_link(path: str, link_target: str) -> str:
    """Return a symlink's target; a relative one is resolved against the link's directory."""
    if link_target.startswith("/"):
        return link_target
    return posixpath.normpath(posixpath.join(posixpath.dirname(path), link_target))


def _copy_from_container(
    context: Context, flags: Flags, container: str, container_path: str, local_path: str
) -> int:
    """Copy a container path to a local path, or as a tar archive to stdout for "-".

    --follow-link resolves one symlink, and --archive keeps the owners. Reports a copy to a path on
    a terminal, and returns 0. Raises Exit for an invalid destination.
    """
    path = container_path
    rename = ""
    if flags.get_bool("follow-link"):
        path_stat = _stat_container_path(context, container, path)
        if path_stat is not None and path_stat.link_target:
            rename = posixpath.basename(path.rstrip("/"))
            path = _resolve_link(path, path_stat.link_target)
    target = None if local_path == "-" else stat_local_target(local_path)
    query = [("path", path)]
    response = context.client.call("GET", api_path(container, "/archive"), query=query)
    if target is None:
        save_body(response, "")
        return 0
    source = CopySource(path, is_directory=ContainerPath(response).is_directory)
    if rename and target.is_directory:
        target = CopyTarget(f"{target.path.rstrip('/')}/{rename}", exists=False, is_directory=False)
    _unpack(response, source, target, keep_owner=flags.get_bool("archive"))
    _print_success(context, flags, local_path)
    return 0


def _unpack(
    response: Response, source: CopySource, target: CopyTarget, *, keep_owner: bool
) -> None:
    """Extract the archive in the target's directory. No member can escape that directory.

    The root is renamed as `plan_copy` says. Without `keep_owner`, files belong to the current user.
    """
    from pathlib import Path

    import msgspec

    from sampan.lib.tar.reader import TarKind, TarReader
    from sampan.store.trees.extractor import Extractor

    directory, name = plan_copy(source, target)
    owner = None if keep_owner else (os.getuid(), os.getgid())
    reader = TarReader(_ResponseReader(response))
    with Extractor(Path(directory), layer=False, owner=owner, keep_directories=True) as extractor:
        for entry in reader:
            if name:
                link = entry.link
                if entry.kind is TarKind.HARD_LINK:
                    link = rename_root(link, source.base, name)
                entry = msgspec.structs.replace(
                    entry, name=rename_root(entry.name, source.base, name), link=link
                )
            extractor.add(entry, reader)
        reader.drain()
        extractor.finish()


def _pack(source: CopySource, name: str, *, follow: bool) -> Iterator[bytes]:
    """Yield the local source as a tar archive whose root is `name` ("" keeps the name).

    A directory is packed recursively. `follow` resolves a source that is a symlink.
    """
    from sampan.cli.tarwriter import END_OF_ARCHIVE, Packer

    packer = Packer()
    root = name or source.base
    if source.is_directory:
        real = os.path.realpath(source.path) if follow else source.path.rstrip("/") or "/"
        yield from packer.pack_file(real, f"{root}/")
        yield from packer.pack_tree(real, f"{root}/")
    else:
        yield from packer.pack_file(source.path, root, follow=follow)
    yield END_OF_ARCHIVE


def _stat_container_target(context: Context, container: str, path: str) -> CopyTarget:
    """Return whether a copy's destination exists and is a directory, following one symlink."""
    path_stat = _stat_container_path(context, container, path)
    if path_stat is not None and path_stat.link_target:
        path = _resolve_link(path.rstrip("/"), path_stat.link_target)
        path_stat = _stat_container_path(context, container, path)
    return CopyTarget(
        path,
        exists=path_stat is not None,
        is_directory=path_stat is not None and path_stat.is_directory,
    )


def _copy_to_container(
    context: Context, flags: Flags, local_path: str, container: str, container_path: str
) -> int:
    """Copy a local path, or for "-" a tar archive from stdin, into the container.

    --follow-link follows a symlink source, and --archive keeps the owners. Reports a copied path on
    a terminal, and returns 0. Raises Exit if the source is missing or the destination has the wrong
    type.
    """
    source = (
        None
        if local_path == "-"
        else stat_local_source(local_path, follow=flags.get_bool("follow-link"))
    )
    target = _stat_container_target(context, container, container_path)
    if source is None:
        if not target.is_directory:
            raise Exit(1, f'destination "{container}:{container_path}" must be a directory')

        directory = target.path
        body = read_chunks(sys.stdin.buffer)
    else:
        directory, name = plan_copy(source, target)
        body = _pack(source, name, follow=flags.get_bool("follow-link"))
    query = [("noOverwriteDirNonDir", "true"), ("path", directory)]
    if flags.get_bool("archive"):
        query.insert(0, ("copyUIDGID", "true"))
    context.client.call(
        "PUT",
        api_path(container, "/archive"),
        query=query,
        headers={"Content-Type": "text/plain"},
        body=body,
    ).read()
    if source is not None:
        _print_success(context, flags, f"{container}:{container_path}")
    return 0


def _print_success(context: Context, flags: Flags, target: str) -> None:
    """Print "Successfully copied to ..." on a terminal, unless `--quiet` is set."""
    if not flags.get_bool("quiet") and sys.stderr.isatty():
        context.err(f"Successfully copied to {target}\n")


def run_cp(context: Context, flags: Flags, args: list[str]) -> int:
    """Copy between a container and a local path or a tar stream, and return 0.

    Raises Exit for an empty argument, or unless exactly one argument names a container.
    """
    source, target = args
    if not source or not target:
        raise Exit(1, "source or destination can not be empty")
    from_container, from_path = split_spec(source)
    to_container, to_path = split_spec(target)
    if from_container and to_container:
        raise Exit(1, "copying between containers is not supported")
    if from_container:
        return _copy_from_container(context, flags, from_container, from_path, target)
    if to_container:
        return _copy_to_container(context, flags, source, to_container, to_path)
    raise Exit(1, "must specify at least one container source")


CP = Command(
    run_cp,
    "[OPTIONS] CONTAINER:SRC_PATH DEST_PATH|-\n"
    "\tsampan cp [OPTIONS] SRC_PATH|- CONTAINER:DEST_PATH",
    flags=(
        Flag("-a, --archive", "Archive mode (copy all uid/gid information)"),
        Flag("-L, --follow-link", "Always follow symbol link in SRC_PATH"),
        Flag("-q, --quiet", "Suppress progress output during copy"),
    ),
    min_args=2,
    max_args=2,
    description="Copy files/directories between a container and the local filesystem\n\n"
    "Use '-' as the source to read a tar archive from stdin\n"
    "and extract it to a directory destination in a container.\n"
    "Use '-' as the destination to stream a tar archive of a\n"
    "container source to stdout.",
)
