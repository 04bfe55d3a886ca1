"""Path rules of `cp`: the destination directory and name of copied files.

The rules are those of `cp -a`. A source directory goes into an existing directory under its own
name, or becomes the destination if that doesn't exist. `/.` at the end of a source means its
content; `/` at the end of a destination means that it must be a directory.
"""

import os
import posixpath
import stat

from sampan.cli.archive import format_os_error
from sampan.cli.command import Exit
from sampan.client.exchange import Response
from sampan.lib.jsontext import decode

# Go's os.FileMode bits, which the engine reports paths with.
GO_MODE_DIR = 1 << 31
GO_MODE_SYMLINK = 1 << 27


def split_spec(text: str) -> tuple[str, str]:
    """Split `CONTAINER:PATH`; the container is "" for a local path.

    A path is local if it starts with `/` or `.`, or has no colon.
    """
    if text.startswith(("/", ".")) or ":" not in text:
        return "", text
    container, _, path = text.partition(":")
    return container, path


class CopySource:
    """The source of a copy: its path as written, and whether it is a directory."""

    def __init__(self, path: str, *, is_directory: bool) -> None:
        self.path = path
        self.is_directory = is_directory

    @property
    def base(self) -> str:
        """Return the name of the archive's root: "." for the content of a directory."""
        return get_base_name(self.path)


def get_base_name(path: str) -> str:
    """Return a path's last component, ignoring final slashes; "dir/." gives "."."""
    if path.endswith(("/.", "/")) or path == ".":
        tail = path.rstrip("/")
        return "." if path.endswith("/.") or path == "." else posixpath.basename(tail)
    return posixpath.basename(path)


def has_directory_suffix(path: str) -> bool:
    """Return whether the path is "." or ends in "/" or "/."."""
    return path.endswith(("/", "/.")) or path == "."


class CopyTarget:
    """The destination of a copy: its path as written, and what currently exists at that path."""

    def __init__(self, path: str, *, exists: bool, is_directory: bool) -> None:
        self.path = path
        self.exists = exists
        self.is_directory = is_directory


def plan_copy(source: CopySource, target: CopyTarget) -> tuple[str, str]:
    """Return the directory to unpack in, and the new name of the archive's root ("" keeps it).

    Raises Exit for a directory onto a file, and for a file into a directory that does not exist.
    """
    if target.exists and target.is_directory:
        return target.path, ""
    if target.exists and source.is_directory:
        raise Exit(1, "cannot copy directory")
    if not target.exists and not source.is_directory and has_directory_suffix(target.path):
        raise Exit(1, "no such directory")
    path = target.path.removesuffix("/.").rstrip("/") or "/"
    return posixpath.dirname(path) or ("/" if path.startswith("/") else "."), posixpath.basename(
        path
    )


def rename_root(name: str, base: str, new_root: str) -> str:
    """Return a member's name with the root `base` replaced by `new_root`.

    With the base ".", every name moves below `new_root`. A name outside `base` is kept. Trailing
    slashes are dropped.
    """
    name = name.rstrip("/")
    if base == ".":
        inner = name.removeprefix("./")
        return new_root if inner in {"", "."} else f"{new_root}/{inner}"
    if name == base:
        return new_root
    if name.startswith(base + "/"):
        return new_root + name[len(base) :]
    return name


def stat_local_target(path: str) -> CopyTarget:
    """Stat a local destination. Raises Exit if its parent directory is missing or inaccessible.

    Follows symlinks, and makes the path absolute.
    """
    absolute = os.path.abspath(path) + ("/" if has_directory_suffix(path) else "")
    try:
        path_stat = os.stat(absolute)
    except FileNotFoundError:
        parent = os.path.dirname(absolute.rstrip("/"))
        if not os.path.isdir(parent):
            raise Exit(1, f'invalid output path: directory "{parent}" does not exist') from None
        return CopyTarget(absolute, exists=False, is_directory=False)
    except OSError as error:
        raise Exit(1, f"stat {absolute}: {format_os_error(error)}") from error
    return CopyTarget(absolute, exists=True, is_directory=stat.S_ISDIR(path_stat.st_mode))


def stat_local_source(path: str, *, follow: bool) -> CopySource:
    """Stat a local source, following a symlink with `follow` or a trailing "/" or "/.".

    Raises Exit if the path is missing, or if it has such a suffix but is not a directory.
    """
    try:
        path_stat = os.stat(path) if follow or has_directory_suffix(path) else os.lstat(path)
    except NotADirectoryError:
        raise Exit(1, "not a directory") from None
    except OSError as error:
        absolute = os.path.join(os.getcwd(), path)
        raise Exit(1, f"lstat {absolute}: {format_os_error(error)}") from error
    is_directory = stat.S_ISDIR(path_stat.st_mode)
    if has_directory_suffix(path) and not is_directory:
        raise Exit(1, "not a directory")
    return CopySource(path, is_directory=is_directory)


class ContainerPath:
    """The engine's description of a path in a container, from a response's header."""

    def __init__(self, response: Response) -> None:
        import binascii

        text = response.headers.get("x-docker-container-path-stat", "")
        document = decode(binascii.a2b_base64(text.encode()))
        mode = int(document["mode"])
        self.name = str(document["name"])
        self.is_directory = bool(mode & GO_MODE_DIR)
        self.link_target = str(document.get("linkTarget") or "") if mode & GO_MODE_SYMLINK else ""
