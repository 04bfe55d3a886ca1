"""Collect evidence about a container's command and mounts. Blocks.

Nothing is mounted or created for this, because even a mount point would change the user's
directories. Instead, each path is mapped to the mount that covers it, and is opened beneath that
mount's source with `open_beneath`. A symlink therefore never leads to a file of the host.
"""

import errno
import os
import posixpath
import re
import stat
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path, PurePosixPath

from sampan.engine.containers.record import Container, MountPoint
from sampan.engine.containers.spec.environment import DEFAULT_PATH
from sampan.engine.diagnosis.environment import parse_environment
from sampan.engine.diagnosis.evidence import CommandFile, UnwritableMount
from sampan.linux.beneath import follow_links, open_beneath
from sampan.linux.binfmt import is_other_architecture
from sampan.oci.platform import host_platform
from sampan.runtime.spec.users import resolve_user

_SHEBANG_BYTES = 256  # the kernel's BINPRM_BUF_SIZE
_KERNEL_MOUNTS = ("/proc", "/sys", "/dev")
_PLAIN_SHELL_COMMAND = re.compile(r"(?:exec )?(?P<program>\.?/[\w./-]+)(?: [\w ./:=-]*)?")
_ACL_ATTRIBUTE = "system.posix_acl_access"


class ContainerFileReader:
    """A container's files. Methods raise OSError if they cannot determine what the container sees.

    `readable` are the mounts whose host source contains the files even while the container is
    stopped.
    """

    def __init__(
        self, root: Path, mounts: Sequence[MountPoint] = (), readable: Collection[MountPoint] = ()
    ) -> None:
        self.root = root
        self.readable = readable
        self._mounts = [*mounts, *(MountPoint("tmpfs", path) for path in _KERNEL_MOUNTS)]

    def resolve(self, path: str) -> str:
        """Return the absolute path in the container, with all symlinks resolved."""
        return "/" + "/".join(follow_links(path, self._read_link))

    def find_mount(self, resolved: str) -> MountPoint | None:
        """Return the innermost mount that covers a resolved path, or None."""
        path = PurePosixPath(resolved)
        covering = [mount for mount in self._mounts if path.is_relative_to(mount.destination)]
        return max(covering, key=lambda mount: len(mount.destination), default=None)

    def find_mode(self, path: str) -> int | None:
        """Return a file's type and permissions, or None if it does not exist."""
        try:
            with self._open(self.resolve(path)) as descriptor:
                return os.fstat(descriptor).st_mode
        except (FileNotFoundError, NotADirectoryError):
            return None

    def read_first_line(self, path: str) -> bytes:
        """Return a file's first line, truncated to the kernel's shebang limit.

        Raises OSError unless the file is regular.
        """
        with self._open(self.resolve(path)) as descriptor:
            if not stat.S_ISREG(os.fstat(descriptor).st_mode):  # opening a device has side effects
                raise OSError(errno.EINVAL, "not a regular file", path)
            with Path(f"/proc/self/fd/{descriptor}").open("rb") as file:
                return file.readline(_SHEBANG_BYTES)

    def has_files(self, directory: str) -> bool:
        """Return whether the path is a directory with more than dotfiles, such as .gitkeep."""
        if not stat.S_ISDIR(self.find_mode(directory) or 0):
            return False
        with (
            self._open(self.resolve(directory)) as descriptor,
            os.scandir(f"/proc/self/fd/{descriptor}") as entries,
        ):
            return any(not entry.name.startswith(".") for entry in entries)

    def _read_link(self, components: list[str]) -> str | None:
        """Return the target of the symlink at this path; None for another or a missing file."""
        path = "/" + "/".join(components)
        with suppress(FileNotFoundError, NotADirectoryError), self._open(path) as descriptor:
            if stat.S_ISLNK(os.fstat(descriptor).st_mode):
                return os.readlink("", dir_fd=descriptor)
        return None

    @contextmanager
    def _open(self, resolved: str) -> Iterator[int]:
        """Yield an `O_PATH` descriptor of a resolved path. Raises OSError in unreadable mounts."""
        flags = os.O_PATH | os.O_NOFOLLOW
        mount = self.find_mount(resolved)
        if mount is None:
            descriptor = open_beneath(self.root, resolved, flags)
        elif mount not in self.readable:
            raise OSError(errno.ENODATA, "the mount's files are unknown", resolved)
        elif relative := resolved.removeprefix(mount.destination):
            descriptor = open_beneath(Path(mount.source), relative, flags)
        else:
            descriptor = os.open(mount.source, os.O_PATH | os.O_CLOEXEC)
        try:
            yield descriptor
        finally:
            os.close(descriptor)


def read_command(
    files: ContainerFileReader, container: Container, argv: Sequence[str]
) -> CommandFile:
    """Describe the file that a command runs, and its `#!` interpreter.

    The first executable match in PATH wins, else the first existing one. A plain `sh -c` command
    stands for its program. For a script, `is_foreign` describes the interpreter. Raises OSError.
    """
    name = _parse_program(argv) if files.find_mode("/bin/sh") else argv[0]
    candidates = _list_candidates(container, name)
    modes = {path: mode for path in candidates if (mode := files.find_mode(path))}
    if not modes:
        return _describe_missing(files, name, candidates)
    executables = [path for path, mode in modes.items() if mode & 0o111]
    path = next(iter(executables or modes))
    header = files.read_first_line(path)
    interpreter = _parse_interpreter(files, header)
    interpreter_path = ""
    if interpreter:
        interpreter_path = next(
            filter(files.find_mode, _list_candidates(container, interpreter)), ""
        )
    if interpreter_path:
        header = files.read_first_line(interpreter_path)
    resolved = files.resolve(path)
    return CommandFile(
        name=name,
        path=resolved,
        is_executable=bool(executables),
        mount=files.find_mount(resolved),
        interpreter=interpreter,
        is_interpreter_missing=bool(interpreter) and not interpreter_path,
        is_foreign=is_other_architecture(header, host_platform().architecture),
    )


def _parse_interpreter(files: ContainerFileReader, first_line: bytes) -> str:
    """Return the absolute program that a `#!` line names; "" if there is none.

    For an existing `env` with one argument and no options, returns that argument as written.
    """
    args: list[str] = re.findall(r"[^ \t\n]+", first_line[2:].decode(errors="replace"))
    if not (first_line.startswith(b"#!") and args and args[0].startswith("/")):
        return ""
    is_env = args[0].endswith("/env") and len(args) == 2 and not args[1].startswith("-")
    return args[1] if is_env and files.find_mode(args[0]) else args[0]


def _parse_program(argv: Sequence[str]) -> str:
    """Return the program of a command, also of the shell form `CMD ./boot.sh`."""
    match argv:
        case ["/bin/sh", "-c", script] if plain := _PLAIN_SHELL_COMMAND.fullmatch(script):
            return plain["program"]
        case _:
            return argv[0]


def _list_candidates(container: Container, name: str) -> list[str]:
    """Return the paths of a program in each PATH directory; one path if it has a slash.

    Relative paths start at the container's working directory.
    """
    working_directory = container.config.WorkingDir or "/"
    search_path = parse_environment(container.config.Env).get("PATH", DEFAULT_PATH)
    directories = [""] if "/" in name else search_path.split(":")
    return [posixpath.join(working_directory, directory, name) for directory in directories]


def _describe_missing(
    files: ContainerFileReader, name: str, candidates: Sequence[str]
) -> CommandFile:
    """Describe a command that was not found, with the mount that hides it, if any."""
    image = ContainerFileReader(files.root)
    for path in map(files.resolve, candidates):
        mount = files.find_mount(path)
        if mount and path != mount.destination and image.find_mode(path):
            return CommandFile(name=name, mount=mount, hidden_path=path)
    return CommandFile(name=name)


def _is_empty(directory: str) -> bool:
    """Return whether a directory has no entries. Raises OSError."""
    with os.scandir(directory) as entries:
        return next(entries, None) is None


def list_hiding_mounts(files: ContainerFileReader) -> list[MountPoint]:
    """Return the empty bind mounts at whose paths the image has files. Raises OSError."""
    image = ContainerFileReader(files.root)
    return [
        mount
        for mount in files.readable
        if mount.type == "bind" and image.has_files(mount.destination) and _is_empty(mount.source)
    ]


def list_unwritable_mounts(
    files: ContainerFileReader, container: Container
) -> list[UnwritableMount]:
    """Return the empty read-write mounts to which only root can write, unless the user is root.

    A directory that has files may be meant only for reading. Directories with an ACL are skipped
    too. Raises OSError and InvalidArgument.
    """
    user = resolve_user(files.root, container.config.User, container.host.GroupAdd or [])
    unwritable = []
    for mount in files.readable if user.uid else ():
        status = Path(mount.source).stat()
        write_bit = stat.S_IWGRP if status.st_gid in user.additional_gids else stat.S_IWOTH
        is_root_owned_dir = stat.S_ISDIR(status.st_mode) and status.st_uid == 0
        if not mount.rw or not is_root_owned_dir or status.st_mode & write_bit:
            continue
        if _is_empty(mount.source) and _ACL_ATTRIBUTE not in os.listxattr(mount.source):
            unwritable.append(UnwritableMount(mount, user.uid, user.gid))
    return unwritable
