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

from sampan.backup.output import send
from sampan.engine.backups.model import BackupSettings
from sampan.errors import Unavailable, Unsupported
from sampan.lib.log import fields
from sampan.lib.needs import RESTIC

_INCOMPLETE = 3  # restic's exit status for a snapshot with unreadable files missing
_CONTACT_S = 60  # since 0.18, restic retries a server for 15 minutes
_LOOK_S = 0.2
_CHUNK = 1 << 20
# Restic writes a line per file; waking for each line would cost more CPU than restic uses.
_GATHER_S = 0.02
_PROGRESS_BYTES = 1 << 16
_NOT_UTF8 = re.compile("[\udc80-\udcff]")
_STACK_FRAME = re.compile(r"\S+\.(go|s):\d+|(main|runtime|github\.com|golang\.org)[./]\S+")
_INHERITED = ("PATH", "HOME", "TZ", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY")

Watch = Callable[[], None]  # called while restic runs; raises to abort it


class ResticFailed(Unavailable):
    """restic exited with an error. Before 0.17, only the message distinguishes errors."""

    def __init__(self, verb: str, said: str) -> None:
        hint = "pass the repository's key with --key-file" if "wrong password" in said else ""
        words = " ".join(word for word in said.split() if word != "Fatal:")
        if verb == "forget" and re.search(r"\b403\b|[Aa]ccess ?[Dd]enied", said):
            words = f"{words[-400:]} (for a repository that is append-only, use --keep all)"
        super().__init__(f"restic {verb}: {words[-600:]}", hint=hint)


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
    def facts(self) -> dict[str, str]:
        """The values of the tags that have the form `name=value`."""
        return dict(tag.partition("=")[::2] for tag in self.tags)

    @property
    def parts(self) -> frozenset[str]:
        """The other snapshots of the backup whose index this is."""
        return frozenset(self.facts.get("parts", "").split("+")) - {""}

    @property
    def problem_count(self) -> int:
        return int(self.facts["problems"]) + len(self.lost_parts) + len(self.changed_parts)

    def check_parts(self, trees: Mapping[str, str]) -> None:
        """Set `lost_parts` and `changed_parts`, given the existing snapshots' tree hashes by ID."""
        self.lost_parts = self.parts.difference(trees)
        if "trees" in self.facts:  # earlier releases didn't record them
            saved = self.facts["trees"].split("+")
            present = self.parts - self.lost_parts
            self.changed_parts = frozenset(part for part in present if trees[part][:8] not in saved)


class ResticFile(Struct):
    """An entry of a snapshot; its `type` is "file", "dir", "symlink" or the like."""

    path: str = ""
    type: str = ""
    size: int = 0
    mtime: str = ""


class _Cause(Struct):
    message: str = ""
    Err: object = 0  # before 0.17, the raw Go error: an errno if a system call failed


class _Line(Struct):
    """The fields that we use from a line of restic's JSON output."""

    message_type: str = ""
    message: str = ""
    item: str = ""
    during: str = ""
    error: _Cause | int | None = None
    bytes_done: int = 0
    snapshot_id: str = ""
    total_bytes_processed: int = 0


class ResticReading(Struct):
    """The result of `restic backup`.

    For each given path, `entries` counts the saved files and directories, and `errors` holds the
    first read error.
    """

    snapshot: str = ""
    size_bytes: int = 0
    entries: Counter[str] = msgspec.field(default_factory=Counter)
    errors: dict[str, str] = {}
    saved: set[str] = set()

    def has(self, path: str) -> bool:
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
            **{name: os.environ[name] for name in _INHERITED if name in os.environ},
            **settings.environment,
            "RESTIC_REPOSITORY": settings.repository,
            "RESTIC_PASSWORD": settings.key,
            "RESTIC_CACHE_DIR": str(cache),
            "RESTIC_PROGRESS_FPS": "1",
        }
        self._said: deque[str] = deque(maxlen=20)  # stderr of the last call
        self._present_ids: dict[str, str] = {}  # by `short_id`, as last listed

    def _stream(
        self,
        words: Sequence[str],
        feed: Iterable[bytes] = (),
        watch: Watch = lambda: None,
        on_unread: Callable[[_Line], None] = lambda _: None,
        patience_s: float | None = None,
    ) -> Generator[bytes, None, None]:
        """Run restic with `stdin_chunks` as stdin, and yield its output.

        Closing the generator kills restic. Raises ResticFailed, or Unavailable after `patience_s`
        without progress.
        """
        self._said = deque(maxlen=20)
        began = time.monotonic()
        reading, writing = os.pipe()
        argv = [self._program, *words]
        run = subprocess.Popen(argv, env=self._environment, stdin=PIPE, stdout=PIPE, stderr=writing)
        os.close(writing)
        listener = threading.Thread(target=_listen, args=(reading, self._said, on_unread))
        listener.daemon = True  # restic's ssh may outlive it
        listener.start()
        progress = _Progress(run.pid, patience_s)
        assert run.stdin is not None
        assert run.stdout is not None
        with suppress(OSError):  # the user's pipes have reached their limit
            fcntl.fcntl(run.stdout, fcntl.F_SETPIPE_SZ, _CHUNK)
        try:
            with suppress(BrokenPipeError):  # the exit status reports the failure
                run.stdin.writelines(feed)  # its buffer completes short writes
                run.stdin.close()
            while True:
                watch()
                progress.check()
                if select.select([run.stdout], [], [], _LOOK_S)[0]:
                    if not (chunk := os.read(run.stdout.fileno(), _CHUNK)):
                        break
                    yield chunk
            run.wait()
            listener.join(_CONTACT_S)
        finally:
            run.kill()  # before closing stdin, which would commit a partial snapshot
            status = run.wait()
            taken_s = round(time.monotonic() - began, 1)
            with suppress(BrokenPipeError), run.stdout:
                run.stdin.close()
            command = shlex.join(words)[:300]
            send(log=fields("backup.restic", command=command, status=status, seconds=taken_s))
        if status and (words[0], status) != ("backup", _INCOMPLETE):
            raise ResticFailed(words[0], " ".join(self._said) or f"exited with status {status}")

    def run(self, *words: str, watch: Watch = lambda: None) -> bytes:
        """Run a command and return its output. Raises ResticFailed."""
        return b"".join(self._stream(words, watch=watch))

    def _ask(self, *words: str) -> bytes:
        """Run a command that may be the first to reach the repository, with a time limit."""
        end = time.monotonic() + _CONTACT_S

        def watch() -> None:
            if time.monotonic() > end:
                last = f": {self._said[-1]}" if self._said else ""
                raise Unavailable(f"the repository didn't answer within {_CONTACT_S} s{last}")

        return self.run(*words, watch=watch)

    def open_or_create(self) -> list[ResticSnapshot]:
        """Create the repository unless it exists, and return its snapshots. Raises Unavailable.

        `init` comes first, because restic 0.18 retries reading a missing bucket for a long time.
        """
        try:
            self._ask("init")
        except ResticFailed as refusal:
            try:
                return self.list_snapshots()
            except ResticFailed:
                if "already" in refusal.message:
                    raise
                raise refusal from None
        return []

    def unlock(self) -> None:
        """Remove the locks of dead processes, unless the repository is a directory without any."""
        locks = Path(self._environment["RESTIC_REPOSITORY"], "locks")
        if not locks.is_absolute() or any(locks.glob("*")):
            self.run("unlock")

    def list_snapshots(self) -> list[ResticSnapshot]:
        """Return all snapshots, oldest first, and cache their current IDs for later calls."""
        listed = self._ask("snapshots", "--json", "--no-lock")
        snapshots = msgspec.json.decode(listed, type=list[ResticSnapshot] | None) or []
        ids = {snapshot.short_id: snapshot.id for snapshot in snapshots}
        for snapshot in snapshots:
            first_name = snapshot.original[:8]
            if first_name and first_name not in ids:
                ids[first_name] = snapshot.id
                snapshot.short_id = first_name
        trees = {snapshot.short_id: snapshot.tree for snapshot in snapshots}
        trees |= {snapshot.id[:8]: snapshot.tree for snapshot in snapshots}
        for snapshot in snapshots:
            snapshot.check_parts(trees)
        self._present_ids = ids
        return snapshots

    def _resolve(self, snapshot: str) -> str:
        return self._present_ids.get(snapshot, snapshot)

    def save_paths(
        self,
        paths: Sequence[str],
        excluded: Sequence[str],
        options: Sequence[str],
        show: Callable[[int], None],
        *,
        watch: Watch = lambda: None,
        patience_s: float | None = None,
    ) -> ResticReading:
        """Create a snapshot of the paths, except for what matches the `excluded` patterns.

        `on_progress` receives the bytes read. Unreadable files are reported in the result. Raises
        ResticFailed, or Unavailable after `stall_timeout_s` without progress.
        """
        reading = ResticReading()
        known = set(paths)
        unread = set()
        rest = b""

        def list_above(item: str) -> list[str]:
            above = []
            while item:
                if item in known:
                    above.append(item)
                item = item.rpartition("/")[0]
            return above

        def note_unread(line: _Line) -> None:
            if line.during == "scan" or _is_gone(line):  # the read pass repeats scan errors
                return
            unread.add(line.item)
            for path in list_above(line.item) or paths:
                name = line.item.removeprefix(path)[-200:] or "/"
                reading.errors.setdefault(path, f"{name} wasn't read: {_explain(line)}")

        words = ["backup", "--json", "--verbose=2", "--host", self.host, *options]
        words += ["--files-from-raw", "-", *(f"--exclude={pattern}" for pattern in excluded)]
        names = [os.fsencode(path) + b"\0" for path in paths]
        with closing(self._stream(words, names, watch, note_unread, patience_s)) as chunks:
            for chunk in chunks:
                *lines, rest = (rest + chunk).split(b"\n")
                for line in map(_decode, lines):
                    if line.message_type == "verbose_status":
                        reading.entries.update(list_above(line.item))
                        reading.saved.add(line.item.rstrip("/"))
                    elif line.bytes_done:
                        show(line.bytes_done)
                    reading.snapshot = line.snapshot_id[:8] or reading.snapshot
                time.sleep(0 if reading.snapshot else _GATHER_S)
        if not reading.snapshot:
            raise ResticFailed("backup", " ".join(self._said) or "no snapshot was made")
        reading.saved -= unread
        return reading

    def save_stream(self, name: str, chunks: Iterable[bytes], tags: Sequence[str]) -> ResticReading:
        """Save the chunks as a one-file snapshot; no snapshot is created if `chunks` raises.

        Raises ResticFailed if restic fails or stores a different number of bytes.
        """
        words = ["backup", "--json", "--quiet", "--host", self.host, "--tag", ",".join(tags)]
        reading = ResticReading()

        def feed() -> Iterator[bytes]:
            for chunk in chunks:
                reading.size_bytes += len(chunk)
                yield chunk

        out = b"".join(self._stream([*words, "--stdin", "--stdin-filename", name], feed()))
        last = _decode(out.strip().rpartition(b"\n")[2])
        if not last.snapshot_id or last.total_bytes_processed != reading.size_bytes:
            raise ResticFailed("backup", f"{name} wasn't stored completely {' '.join(self._said)}")
        reading.snapshot = last.snapshot_id[:8]
        return reading

    def read_file(self, snapshot: str, name: str) -> Iterator[bytes]:
        return self._stream(["dump", "--no-lock", self._resolve(snapshot), f"/{name}"])

    def list_files(
        self, snapshot: str, path: str, *, is_recursive: bool = False
    ) -> list[ResticFile]:
        """Return the entry at a path and its children; [] if the snapshot doesn't have the path."""
        depth = ["--recursive"] if is_recursive else []
        listed = self.run("ls", "--json", "--no-lock", *depth, self._resolve(snapshot), path)
        files = [msgspec.json.decode(line, type=ResticFile) for line in listed.splitlines()]
        return [file for file in files if f"{file.path}/".startswith(f"{path}/")]

    def restore(self, snapshot: str, paths: Sequence[str], target: Path, watch: Watch) -> None:
        """Restore the paths, each below `target` with its whole path."""
        words = [f"--target={target}", *(f"--include={escape_path(path)}" for path in paths)]
        sparse = ["--sparse"] if self.keeps_holes else []
        present = self._resolve(snapshot)
        self.run("restore", "--no-lock", "--quiet", present, *sparse, *words, watch=watch)

    @cached_property
    def keeps_holes(self) -> bool:
        """Return whether this restic version can restore sparse files."""
        return b"--sparse" in self.run("restore", "--help")


def _listen(descriptor: int, said: deque[str], on_unread: Callable[[_Line], None]) -> None:
    """Collect restic's stderr in `lines`; forward retry and subprocess messages to the user.

    Errors about single files go to `on_unread`.
    """
    with os.fdopen(descriptor, "rb") as errors:
        for raw in errors:
            line = _decode(raw)
            if line.message_type == "error":
                on_unread(line)
            elif text := (line.message or raw.decode(errors="replace")).strip():
                if not _STACK_FRAME.fullmatch(text):
                    said.append(text)
                if "retrying" in text or text.startswith("subprocess "):
                    send(warning=f"restic: {text}")


def _decode(line: bytes) -> _Line:
    try:
        return msgspec.json.decode(line, type=_Line)
    except (msgspec.DecodeError, UnicodeError):  # plain text
        return _Line()


def _explain(line: _Line) -> str:
    cause = line.error if isinstance(line.error, _Cause) else _Cause(Err=line.error or 0)
    if isinstance(cause.Err, int) and cause.Err:
        return os.strerror(cause.Err).lower()
    return cause.message.rpartition(": ")[2] or "restic reported no cause"


def _is_gone(line: _Line) -> bool:
    """Return whether an error is about a file that was deleted while restic worked."""
    if _explain(line) == os.strerror(errno.ENOENT).lower():
        return True
    try:
        os.lstat(line.item)
    except (FileNotFoundError, NotADirectoryError):
        return line.item.startswith("/") and "\ufffd" not in line.item
    except OSError:
        return False
    return False


def escape_path(path: str, *, then: str = "") -> str:
    """Return a restic pattern for exactly this path, or for `subpattern` below it."""
    escaped = re.sub(r"[\\*?[]", r"\\\g<0>", path)
    return escaped + "/" + re.sub(r"[\\[]", r"\\\g<0>", then) if then else escaped


class _Progress:
    """Detects a stalled process from its I/O counters, ignoring small status output."""

    def __init__(self, pid: int, patience_s: float | None) -> None:
        self._counters = Path(f"/proc/{pid}/io")
        self._patience_s = patience_s
        self._moved_bytes = 0
        self._moved_s = time.monotonic()

    def check(self) -> None:
        """Raise Unavailable if the process has made no progress for `patience_s`."""
        if self._patience_s is None:
            return
        try:
            words = self._counters.read_text().split()
        except OSError:  # it has exited, or the kernel doesn't count
            return
        moved_bytes = int(words[1]) + int(words[3])  # rchar and wchar
        if moved_bytes > self._moved_bytes + _PROGRESS_BYTES:
            self._moved_bytes = moved_bytes
            self._moved_s = time.monotonic()
        elif time.monotonic() > self._moved_s + self._patience_s:
            raise Unavailable(
                f"restic made no progress for {self._patience_s:.0f} s while containers were "
                "paused: if the repository is reached through a paused container, free up space "
                "in the data root for a copy"
            )
