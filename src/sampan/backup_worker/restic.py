"""Run restic, 0.14 or later, on one repository. Each call is logged."""

import errno
import fcntl
import os
import re
import select
import shlex
import subprocess
import threading
import time
from collections import Counter, deque
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from functools import cached_property
from pathlib import Path
from subprocess import PIPE

import msgspec
from msgspec import Struct

from sampan.backup_worker.output import send
from sampan.engine.backups.model import BackupSettings
from sampan.errors import Unavailable, Unsupported
from sampan.lib.dependencies import RESTIC
from sampan.lib.log import fields

_STATUS_INCOMPLETE = 3  # restic's exit status for a snapshot with unreadable files missing
_CONNECT_TIMEOUT_S = 60  # since 0.18, restic retries a server for 15 minutes
_POLL_INTERVAL_S = 0.2
_CHUNK_BYTES = 1 << 20
# Restic writes a line per file; waking for each line would cost more CPU than restic uses.
_BATCH_DELAY_S = 0.02
_MIN_PROGRESS_BYTES = 1 << 16
_NOT_UTF8 = re.compile("[\udc80-\udcff]")
_STACK_FRAME = re.compile(r"\S+\.(go|s):\d+|(main|runtime|github\.com|golang\.org)[./]\S+")
_INHERITED_ENV = ("PATH", "HOME", "TZ", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY")

AbortCheck = Callable[[], None]  # called while restic runs; raises to abort it


class ResticError(Unavailable):
    """restic exited with an error. Before 0.17, only the message distinguishes errors."""

    def __init__(self, subcommand: str, stderr: str) -> None:
        hint = "pass the repository's key with --key-file" if "wrong password" in stderr else ""
        detail = " ".join(word for word in stderr.split() if word != "Fatal:")
        if subcommand == "forget" and re.search(r"\b403\b|[Aa]ccess ?[Dd]enied", stderr):
            detail = f"{detail[-400:]} (for a repository that is append-only, use --keep all)"
        super().__init__(f"restic {subcommand}: {detail[-600:]}", hint=hint)


class ResticSnapshot(Struct, dict=True):
    """A restic snapshot. `short_id` remains the original ID even after restic changes `id`.

    `lost_parts` are the snapshots that a backup's index references but are missing from the
    repository. The files of `changed_parts` differ from those that were saved.
    """

    id: str
    short_id: str
    time: str
    hostname: str = ""
    tags: list[str] = []
    original: str = ""  # its id before `restic copy`, `tag` or `rewrite`
    tree: str = ""  # the hash of its files, which `copy` and `tag` keep
    lost_parts: frozenset[str] = frozenset()
    changed_parts: frozenset[str] = frozenset()

    @cached_property
    def tag_values(self) -> dict[str, str]:
        """The values of the tags that have the form `name=value`."""
        return dict(tag.partition("=")[::2] for tag in self.tags)

    @property
    def parts(self) -> frozenset[str]:
        """The other snapshots of the backup whose index this is."""
        return frozenset(self.tag_values.get("parts", "").split("+")) - {""}

    @property
    def problem_count(self) -> int:
        """The number of problems at backup time, plus the lost and changed parts."""
        return int(self.tag_values["problems"]) + len(self.lost_parts) + len(self.changed_parts)

    def record_damaged_parts(self, trees: Mapping[str, str]) -> None:
        """Set `lost_parts` and `changed_parts`, given the existing snapshots' tree hashes by ID."""
        self.lost_parts = self.parts.difference(trees)
        if "trees" in self.tag_values:  # earlier releases didn't record them
            saved = self.tag_values["trees"].split("+")
            existing = self.parts - self.lost_parts
            self.changed_parts = frozenset(
                part for part in existing if trees[part][:8] not in saved
            )


class ResticFile(Struct):
    """An entry of a snapshot; its `type` is "file", "dir", "symlink" or the like."""

    path: str = ""
    type: str = ""
    size: int = 0
    mtime: str = ""


class _ErrorCause(Struct):
    message: str = ""
    Err: object = 0  # before 0.17, the raw Go error: an errno if a system call failed


class _JsonLine(Struct):
    """The fields that we use from a line of restic's JSON output."""

    message_type: str = ""
    message: str = ""
    item: str = ""
    during: str = ""
    error: _ErrorCause | int | None = None
    bytes_done: int = 0
    snapshot_id: str = ""
    total_bytes_processed: int = 0


class ResticBackupResult(Struct):
    """The result of `restic backup`.

    For each given path, `entries` counts the saved files and directories, and `errors` holds the
    first read error.
    """

    snapshot: str = ""
    size_bytes: int = 0
    entries: Counter[str] = msgspec.field(default_factory=Counter)
    errors: dict[str, str] = {}
    saved: set[str] = set()

    def has_saved(self, path: str) -> bool:
        """Return whether restic saved the path. Its JSON output replaces non-UTF-8 bytes."""
        return path in self.saved or _NOT_UTF8.sub("\ufffd", path) in self.saved


class Restic:
    """A restic repository. `host` identifies this engine, as several may share a repository.

    The constructor raises Unsupported if restic isn't installed.
    """

    def __init__(self, settings: BackupSettings, cache: Path, host: str) -> None:
        self._program = RESTIC.find()
        if not self._program:
            raise Unsupported("backups need restic", hint=RESTIC.hint())
        self.host = host
        self._environment = {
            "HOME": "/root",
            **{name: os.environ[name] for name in _INHERITED_ENV if name in os.environ},
            **settings.environment,
            "RESTIC_REPOSITORY": settings.repository,
            "RESTIC_PASSWORD": settings.key,
            "RESTIC_CACHE_DIR": str(cache),
            "RESTIC_PROGRESS_FPS": "1",
        }
        self._stderr_lines: deque[str] = deque(maxlen=20)  # stderr of the last call
        self._current_ids: dict[str, str] = {}  # by `short_id`, as last listed

    def _stream(
        self,
        args: Sequence[str],
        stdin_chunks: Iterable[bytes] = (),
        check_abort: AbortCheck = lambda: None,
        on_read_error: Callable[[_JsonLine], None] = lambda _: None,
        stall_timeout_s: float | None = None,
    ) -> Generator[bytes, None, None]:
        """Run restic with `stdin_chunks` as stdin, yield its output, and log the call.

        Closing the generator kills restic. Raises ResticError, except for an incomplete `backup`,
        or Unavailable after `stall_timeout_s` without progress.
        """
        self._stderr_lines = deque(maxlen=20)
        started_s = time.monotonic()
        stderr_read, stderr_write = os.pipe()
        argv = [self._program, *args]
        process = subprocess.Popen(
            argv, env=self._environment, stdin=PIPE, stdout=PIPE, stderr=stderr_write
        )
        os.close(stderr_write)
        stderr_thread = threading.Thread(
            target=_read_stderr, args=(stderr_read, self._stderr_lines, on_read_error)
        )
        stderr_thread.daemon = True  # restic's ssh may outlive it
        stderr_thread.start()
        progress = _StallDetector(process.pid, stall_timeout_s)
        assert process.stdin is not None
        assert process.stdout is not None
        with suppress(OSError):  # the user's pipes have reached their limit
            fcntl.fcntl(process.stdout, fcntl.F_SETPIPE_SZ, _CHUNK_BYTES)
        try:
            with suppress(BrokenPipeError):  # the exit status reports the failure
                process.stdin.writelines(stdin_chunks)  # its buffer completes short writes
                process.stdin.close()
            while True:
                check_abort()
                progress.check()
                if select.select([process.stdout], [], [], _POLL_INTERVAL_S)[0]:
                    if not (chunk := os.read(process.stdout.fileno(), _CHUNK_BYTES)):
                        break
                    yield chunk
            process.wait()
            stderr_thread.join(_CONNECT_TIMEOUT_S)
        finally:
            process.kill()  # before closing stdin, which would commit a partial snapshot
            status = process.wait()
            elapsed_s = round(time.monotonic() - started_s, 1)
            with suppress(BrokenPipeError), process.stdout:
                process.stdin.close()
            command = shlex.join(args)[:300]
            send(log=fields("backup.restic", command=command, status=status, seconds=elapsed_s))
        if status and (args[0], status) != ("backup", _STATUS_INCOMPLETE):
            raise ResticError(
                args[0], " ".join(self._stderr_lines) or f"exited with status {status}"
            )

    def run(self, *args: str, check_abort: AbortCheck = lambda: None) -> bytes:
        """Run a command and return its output. Raises ResticError."""
        return b"".join(self._stream(args, check_abort=check_abort))

    def _run_with_timeout(self, *args: str) -> bytes:
        """Run a command that may be the first to reach the repository, and return its output.

        Raises Unavailable after `_CONNECT_TIMEOUT_S`, and ResticError.
        """
        deadline = time.monotonic() + _CONNECT_TIMEOUT_S

        def check_abort() -> None:
            if time.monotonic() > deadline:
                last = f": {self._stderr_lines[-1]}" if self._stderr_lines else ""
                raise Unavailable(
                    f"the repository didn't answer within {_CONNECT_TIMEOUT_S} s{last}"
                )

        return self.run(*args, check_abort=check_abort)

    def open_or_create(self) -> list[ResticSnapshot]:
        """Create the repository unless it exists, and return its snapshots. Raises Unavailable.

        `init` comes first, because restic 0.18 retries reading a missing bucket for a long time.
        """
        try:
            self._run_with_timeout("init")
        except ResticError as init_error:
            try:
                return self.list_snapshots()
            except ResticError:
                if "already" in init_error.message:
                    raise
                raise init_error from None
        return []

    def unlock(self) -> None:
        """Remove the locks of dead processes, unless the repository is a directory without any."""
        locks = Path(self._environment["RESTIC_REPOSITORY"], "locks")
        if not locks.is_absolute() or any(locks.glob("*")):
            self.run("unlock")

    def list_snapshots(self) -> list[ResticSnapshot]:
        """Return all snapshots, oldest first, and cache their current IDs for later calls.

        Sets each snapshot's original `short_id` and its damaged parts. Raises Unavailable.
        """
        output = self._run_with_timeout("snapshots", "--json", "--no-lock")
        snapshots = msgspec.json.decode(output, type=list[ResticSnapshot] | None) or []
        ids = {snapshot.short_id: snapshot.id for snapshot in snapshots}
        for snapshot in snapshots:
            original_id = snapshot.original[:8]
            if original_id and original_id not in ids:
                ids[original_id] = snapshot.id
                snapshot.short_id = original_id
        trees = {snapshot.short_id: snapshot.tree for snapshot in snapshots}
        trees |= {snapshot.id[:8]: snapshot.tree for snapshot in snapshots}
        for snapshot in snapshots:
            snapshot.record_damaged_parts(trees)
        self._current_ids = ids
        return snapshots

    def _resolve_id(self, snapshot: str) -> str:
        """Return a snapshot's current ID as last listed; an unknown ID is returned unchanged."""
        return self._current_ids.get(snapshot, snapshot)

    def save_paths(
        self,
        paths: Sequence[str],
        excluded: Sequence[str],
        options: Sequence[str],
        on_progress: Callable[[int], None],
        *,
        check_abort: AbortCheck = lambda: None,
        stall_timeout_s: float | None = None,
    ) -> ResticBackupResult:
        """Create a snapshot of the paths, except for what matches the `excluded` patterns.

        `on_progress` receives the bytes read. Unreadable files are reported in the result. Raises
        ResticError, or Unavailable after `stall_timeout_s` without progress.
        """
        result = ResticBackupResult()
        roots = set(paths)
        unread = set()
        partial_line = b""

        def list_roots(item: str) -> list[str]:
            containing = []
            while item:
                if item in roots:
                    containing.append(item)
                item = item.rpartition("/")[0]
            return containing

        def record_read_error(line: _JsonLine) -> None:
            # The read pass repeats scan errors.
            if line.during == "scan" or _is_deleted_file_error(line):
                return
            unread.add(line.item)
            for path in list_roots(line.item) or paths:
                name = line.item.removeprefix(path)[-200:] or "/"
                result.errors.setdefault(path, f"{name} wasn't read: {_explain_error(line)}")

        args = ["backup", "--json", "--verbose=2", "--host", self.host, *options]
        args += ["--files-from-raw", "-", *(f"--exclude={pattern}" for pattern in excluded)]
        names = [os.fsencode(path) + b"\0" for path in paths]
        with closing(
            self._stream(args, names, check_abort, record_read_error, stall_timeout_s)
        ) as chunks:
            for chunk in chunks:
                *lines, partial_line = (partial_line + chunk).split(b"\n")
                for line in map(_decode_line, lines):
                    if line.message_type == "verbose_status":
                        result.entries.update(list_roots(line.item))
                        result.saved.add(line.item.rstrip("/"))
                    elif line.bytes_done:
                        on_progress(line.bytes_done)
                    result.snapshot = line.snapshot_id[:8] or result.snapshot
                time.sleep(0 if result.snapshot else _BATCH_DELAY_S)
        if not result.snapshot:
            raise ResticError("backup", " ".join(self._stderr_lines) or "no snapshot was made")
        result.saved -= unread
        return result

    def save_stream(
        self, name: str, chunks: Iterable[bytes], tags: Sequence[str]
    ) -> ResticBackupResult:
        """Save the chunks as a one-file snapshot; no snapshot is created if `chunks` raises.

        Raises ResticError if restic fails or stores a different number of bytes.
        """
        args = ["backup", "--json", "--quiet", "--host", self.host, "--tag", ",".join(tags)]
        result = ResticBackupResult()

        def feed() -> Iterator[bytes]:
            for chunk in chunks:
                result.size_bytes += len(chunk)
                yield chunk

        out = b"".join(self._stream([*args, "--stdin", "--stdin-filename", name], feed()))
        last = _decode_line(out.strip().rpartition(b"\n")[2])
        if not last.snapshot_id or last.total_bytes_processed != result.size_bytes:
            raise ResticError(
                "backup", f"{name} wasn't stored completely {' '.join(self._stderr_lines)}"
            )
        result.snapshot = last.snapshot_id[:8]
        return result

    def read_file(self, snapshot: str, name: str) -> Iterator[bytes]:
        """Yield the content of a file in a snapshot; `name` has no leading slash.

        Iteration raises ResticError if restic fails.
        """
        return self._stream(["dump", "--no-lock", self._resolve_id(snapshot), f"/{name}"])

    def list_files(
        self, snapshot: str, path: str, *, is_recursive: bool = False
    ) -> list[ResticFile]:
        """Return the entry at a path and its children; [] if the snapshot doesn't have the path."""
        depth = ["--recursive"] if is_recursive else []
        output = self.run("ls", "--json", "--no-lock", *depth, self._resolve_id(snapshot), path)
        files = [msgspec.json.decode(line, type=ResticFile) for line in output.splitlines()]
        return [file for file in files if f"{file.path}/".startswith(f"{path}/")]

    def restore(
        self, snapshot: str, paths: Sequence[str], target: Path, check_abort: AbortCheck
    ) -> None:
        """Restore the paths, each below `target` with its whole path; sparsely if possible."""
        args = [f"--target={target}", *(f"--include={escape_path(path)}" for path in paths)]
        sparse = ["--sparse"] if self.supports_sparse else []
        current_id = self._resolve_id(snapshot)
        self.run(
            "restore", "--no-lock", "--quiet", current_id, *sparse, *args, check_abort=check_abort
        )

    @cached_property
    def supports_sparse(self) -> bool:
        """Return whether this restic version can restore sparse files."""
        return b"--sparse" in self.run("restore", "--help")


def _read_stderr(fd: int, lines: deque[str], on_read_error: Callable[[_JsonLine], None]) -> None:
    """Collect restic's stderr in `lines`, without Go stack frames, until EOF; then close `fd`.

    Errors about single files go to `on_read_error` instead. Retry and subprocess messages are also
    sent to the client as warnings.
    """
    with os.fdopen(fd, "rb") as errors:
        for raw in errors:
            line = _decode_line(raw)
            if line.message_type == "error":
                on_read_error(line)
            elif text := (line.message or raw.decode(errors="replace")).strip():
                if not _STACK_FRAME.fullmatch(text):
                    lines.append(text)
                if "retrying" in text or text.startswith("subprocess "):
                    send(warning=f"restic: {text}")


def _decode_line(line: bytes) -> _JsonLine:
    """Decode a line of restic's JSON output; return an empty record for plain text."""
    try:
        return msgspec.json.decode(line, type=_JsonLine)
    except (msgspec.DecodeError, UnicodeError):  # plain text
        return _JsonLine()


def _explain_error(line: _JsonLine) -> str:
    """Return the cause of a file error without its path, such as "permission denied"."""
    cause = line.error if isinstance(line.error, _ErrorCause) else _ErrorCause(Err=line.error or 0)
    if isinstance(cause.Err, int) and cause.Err:
        return os.strerror(cause.Err).lower()
    return cause.message.rpartition(": ")[2] or "restic reported no cause"


def _is_deleted_file_error(line: _JsonLine) -> bool:
    """Return whether an error is about a file that was deleted while restic worked."""
    if _explain_error(line) == os.strerror(errno.ENOENT).lower():
        return True
    try:
        os.lstat(line.item)
    except (FileNotFoundError, NotADirectoryError):
        return line.item.startswith("/") and "\ufffd" not in line.item
    except OSError:
        return False
    return False


def escape_path(path: str, *, subpattern: str = "") -> str:
    """Return a restic pattern for exactly this path, or for `subpattern` below it."""
    escaped = re.sub(r"[\\*?[]", r"\\\g<0>", path)
    return escaped + "/" + re.sub(r"[\\[]", r"\\\g<0>", subpattern) if subpattern else escaped


class _StallDetector:
    """Detects a stalled process from its I/O counters, ignoring small status output."""

    def __init__(self, pid: int, stall_timeout_s: float | None) -> None:
        self._counters = Path(f"/proc/{pid}/io")
        self._stall_timeout_s = stall_timeout_s
        self._io_bytes = 0
        self._last_progress_s = time.monotonic()

    def check(self) -> None:
        """Raise Unavailable if the process has made no progress for `stall_timeout_s`."""
        if self._stall_timeout_s is None:
            return
        try:
            counters = self._counters.read_text().split()
        except OSError:  # it has exited, or the kernel doesn't count
            return
        io_bytes = int(counters[1]) + int(counters[3])  # rchar and wchar
        if io_bytes > self._io_bytes + _MIN_PROGRESS_BYTES:
            self._io_bytes = io_bytes
            self._last_progress_s = time.monotonic()
        elif time.monotonic() > self._last_progress_s + self._stall_timeout_s:
            raise Unavailable(
                f"restic made no progress for {self._stall_timeout_s:.0f} s while containers were "
                "paused: if the repository is reached through a paused container, free up space "
                "in the data root for a copy"
            )
