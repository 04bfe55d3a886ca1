"""Run restic, 0.14 or later, on one repository."""

import json
import os
import re
import subprocess
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import cached_property
from pathlib import Path
from subprocess import PIPE
from tempfile import TemporaryFile
from typing import IO

from sampan.backup.model import Json
from sampan.engine.backups.model import BackupSettings
from sampan.errors import Unavailable, Unsupported
from sampan.lib.needs import RESTIC

_INCOMPLETE = 3  # restic's status for a snapshot that lacks unreadable files
_LOOK_S = 0.2
_CHUNK = 1 << 18
_INHERITED = ("PATH", "HOME", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY")

Watch = Callable[[], None]  # called while restic works; raises to end it


class ResticFailed(Unavailable):
    """restic has ended with an error. Before 0.17 only its words tell one error from another."""

    def __init__(self, verb: str, said: str) -> None:
        self.is_wrong_key = "wrong password" in said
        hint = "give the repository's key with --key-file" if self.is_wrong_key else ""
        super().__init__(f"restic {verb}: {' '.join(said.split())[-600:]}", hint=hint)


class Restic:
    """A repository. `host` names this engine in it, as several may share one."""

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
        }

    @contextmanager
    def _start(
        self, words: Sequence[str], out: IO[bytes] | int, errors: IO[bytes]
    ) -> Iterator["subprocess.Popen[bytes]"]:
        argv, env = [self._program, *words], self._environment
        with subprocess.Popen(
            argv, bufsize=0, env=env, stdin=PIPE, stdout=out, stderr=errors
        ) as process:
            try:
                yield process
            finally:
                process.kill()  # before its input is closed, which would commit a part

    def _call(
        self, words: Sequence[str], feed: Iterable[bytes] = (), watch: Watch | None = None
    ) -> tuple[bytes, str]:
        """Return restic's output, and its complaints if a snapshot is incomplete."""
        with (
            TemporaryFile() as out,
            TemporaryFile() as errors,
            self._start(words, out, errors) as run,
        ):
            assert run.stdin is not None
            with suppress(BrokenPipeError):  # `_wait` says why
                run.stdin.writelines(feed)
            run.stdin.close()
            complaints = _wait(words[0], run, errors, watch)
            out.seek(0)
            return out.read(), complaints

    def run(self, *words: str, watch: Watch | None = None) -> bytes:
        """Run a command and return its output. Raises ResticFailed."""
        return self._call(words, watch=watch)[0]

    def unlock(self) -> None:
        """Remove the locks of dead processes, unless the repository is a folder without any."""
        locks = Path(self._environment["RESTIC_REPOSITORY"], "locks")
        if not locks.is_absolute() or any(locks.glob("*")):
            self.run("unlock")

    def list_snapshots(self) -> list[Json]:
        """Return all snapshots, oldest first, with `facts`: the values of `name=value` tags."""
        found: list[Json] = json.loads(self.run("snapshots", "--json", "--no-lock")) or []
        for one in found:
            one["facts"] = dict(tag.partition("=")[::2] for tag in one.get("tags") or [])
        return found

    def _back_up(
        self, words: Sequence[str], tags: Sequence[str], feed: Iterable[bytes], watch: Watch | None
    ) -> tuple[Json, str]:
        common = ["backup", "--json", "--quiet", "--host", self.host, "--tag", ",".join(tags)]
        out, complaints = self._call([*common, *words], feed, watch)
        lines = [json.loads(line) for line in out.splitlines() if b'"snapshot_id"' in line]
        if not lines:
            raise ResticFailed("backup", complaints or "no snapshot was made")
        return lines[-1], complaints

    def save_paths(
        self, paths: Sequence[str], part: str, options: Sequence[str], watch: Watch | None = None
    ) -> tuple[Json, str]:
        """Make a snapshot; return restic's summary and its complaints about unreadable files."""
        words = ["--files-from-raw", "-", *options]
        names = [os.fsencode(path) + b"\0" for path in paths]
        return self._back_up(words, [f"sampan={part}"], names, watch)

    def save_stream(self, name: str, chunks: Iterable[bytes], tags: Sequence[str]) -> str:
        """Make a snapshot of one file and return its id; there is none if `chunks` raises."""
        summary, _ = self._back_up(["--stdin", "--stdin-filename", name], tags, chunks, None)
        return str(summary["snapshot_id"])[:8]

    def read_file(self, snapshot: str, name: str) -> Iterator[bytes]:
        words = ["dump", "--no-lock", snapshot, f"/{name}"]
        with TemporaryFile() as errors, self._start(words, PIPE, errors) as run:
            assert run.stdout is not None
            while chunk := run.stdout.read(_CHUNK):
                yield chunk
            _wait("dump", run, errors, None)

    def restore(self, snapshot: str, paths: Sequence[str], target: Path, watch: Watch) -> None:
        """Restore the paths, each below `target` with its whole path."""
        patterns = [re.sub(r"[\\*?[]", r"\\\g<0>", path) for path in paths]
        words = [f"--include={pattern}" for pattern in patterns]
        sparse = ["--sparse"] if self._has_sparse else []
        self.run(
            "restore", "--no-lock", snapshot, f"--target={target}", *sparse, *words, watch=watch
        )

    @cached_property
    def _has_sparse(self) -> bool:
        return b"--sparse" in self.run("restore", "--help")


def _wait(verb: str, run: "subprocess.Popen[bytes]", errors: IO[bytes], watch: Watch | None) -> str:
    """Wait for restic's end; return its complaints about an incomplete snapshot."""
    while run.poll() is None:
        if watch:
            watch()
        with suppress(subprocess.TimeoutExpired):
            run.wait(_LOOK_S)
    errors.seek(0)
    said, status = errors.read().decode(errors="replace"), run.returncode
    if status and (verb, status) != ("backup", _INCOMPLETE):
        raise ResticFailed(verb, said or f"ended with status {status}")
    return said if status else ""
