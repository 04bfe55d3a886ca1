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
from itertools import islice
from pathlib import Path, PurePosixPath

from sampan.engine.containers.record import Container, MountPoint
from sampan.engine.containers.run.health_rules import make_probe
from sampan.engine.containers.spec.environment import DEFAULT_PATH
from sampan.engine.diagnosis.environment import parse_environment
from sampan.engine.diagnosis.evidence import CommandFile, UnwritableMount
from sampan.lib.files.linkage import find_loader
from sampan.linux.beneath import follow_links, open_beneath
from sampan.linux.binfmt import is_other_architecture
from sampan.oci.platform import host_platform
from sampan.runtime.spec.users import resolve_user

_SHEBANG_BYTES = 256  # the kernel's BINPRM_BUF_SIZE
_HEAD_BYTES = 4096  # includes an ELF file's program headers and interpreter
_MAX_DIRECTORY_ENTRIES = 200
# One command with arguments, optionally followed by `|| exit 1`.
_SIMPLE_SHELL_CHECK = re.compile(r"(?P<program>[\w./-]+)(?: [^;&|`(\n]*)?(?:\|\| *exit \d+)?")
_SHELL_BUILTINS = frozenset(
    {
        ".",
        "cd",
        "command",
        "echo",
        "eval",
        "exec",
        "exit",
        "false",
        "kill",
        "read",
        "source",
        "test",
        "type",
    }
)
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

    def read_head(self, path: str) -> bytes:
        """Return the first bytes of a file. Raises OSError unless the file is regular."""
        with self._open(self.resolve(path)) as descriptor:
            if not stat.S_ISREG(os.fstat(descriptor).st_mode):  # opening a device has side effects
                raise OSError(errno.EINVAL, "not a regular file", path)
            with Path(f"/proc/self/fd/{descriptor}").open("rb") as file:
                return file.read(_HEAD_BYTES)

    def list_names(self, directory: str) -> list[str]:
        """Return up to 200 entries of a directory, sorted; [] if the path is not a directory."""
        if not stat.S_ISDIR(self.find_mode(directory) or 0):
            return []
        with (
            self._open(self.resolve(directory)) as descriptor,
            os.scandir(f"/proc/self/fd/{descriptor}") as entries,
        ):
            return sorted(entry.name for entry in islice(entries, _MAX_DIRECTORY_ENTRIES))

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
    header = files.read_head(path)
    interpreter = _parse_interpreter(files, header[:_SHEBANG_BYTES].partition(b"\n")[0])
    interpreter_path = ""
    if interpreter:
        interpreter_path = next(
            filter(files.find_mode, _list_candidates(container, interpreter)), ""
        )
    if interpreter_path:
        header = files.read_head(interpreter_path)
    resolved = files.resolve(path)
    loader = find_loader(header)
    return CommandFile(
        name=name,
        path=resolved,
        is_executable=bool(executables),
        mount=files.find_mount(resolved),
        interpreter=interpreter,
        is_interpreter_missing=bool(interpreter) and not interpreter_path,
        missing_loader=loader if loader.startswith("/") and not files.find_mode(loader) else "",
        is_foreign=is_other_architecture(header, host_platform().architecture),
    )


def read_health_command(files: ContainerFileReader, container: Container) -> CommandFile | None:
    """Describe the program of the health check if the last check failed. Raises OSError."""
    health = container.state.health
    probe = make_probe(container.config.Healthcheck, container.config.Shell)
    if not (probe and probe.argv and health and health.log and health.log[-1].exit_code):
        return None
    argv = probe.argv
    if argv[:2] == ("/bin/sh", "-c") and files.find_mode("/bin/sh"):
        simple = _SIMPLE_SHELL_CHECK.fullmatch(argv[-1].strip())
        if not simple or simple["program"] in _SHELL_BUILTINS:
            return None
        argv = (simple["program"],)
    return read_command(files, container, argv)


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


def list_empty_binds(files: ContainerFileReader) -> list[MountPoint]:
    """Return the bind mounts of empty directories. Raises OSError."""
    return [
        mount
        for mount in files.readable
        if mount.type == "bind" and Path(mount.source).is_dir() and _is_empty(mount.source)
    ]


def map_hidden_names(files: ContainerFileReader) -> dict[MountPoint, list[str]]:
    """Return the image's entries that each mount hides and does not replace. Raises OSError.

    Git's files, such as .gitkeep, do not count.
    """
    image = ContainerFileReader(files.root)
    hidden: dict[MountPoint, list[str]] = {}
    for mount in files.readable:
        for name in image.list_names(mount.destination):
            with suppress(OSError):  # another mount, whose files are unknown
                if not (name.startswith(".git") or files.find_mode(f"{mount.destination}/{name}")):
                    hidden.setdefault(mount, []).append(name)
    return hidden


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
