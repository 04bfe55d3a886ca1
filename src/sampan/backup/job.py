"""The process of one job: `python -m sampan.backup.job KIND FOLDER SOCKET`.

The daemon starts it in a session of its own and writes the request as one line. The job uses
the Engine API at SOCKET like any client, and answers in lines of JSON: `text` or a `warning` for
the user, `data` of a dump, a `listing`, and last the `outcome`. When its input ends, the daemon is
gone: the job kills its group.
"""

import os
import secrets
import signal
import sys
import threading
from pathlib import Path

import msgspec

from sampan.backup import restoring, trial
from sampan.backup.model import Json
from sampan.backup.restic import Restic, ResticFailed
from sampan.backup.saving import BackupWriter, forget_unused, parse_keep
from sampan.backup.session import BackupSession, select_backups, send
from sampan.client.api import Client
from sampan.client.transport import EngineAddress
from sampan.engine.backups import model
from sampan.engine.backups.model import BackupSettings, JobOutcome, read_record, write_record
from sampan.errors import InvalidArgument, NotFound, SampanError, SystemFailed
from sampan.lib.cron import parse_schedule
from sampan.lib.go.goduration import parse_duration_ns


def merge_settings(stored: BackupSettings, given: Json) -> BackupSettings:
    """Return the stored settings with the given ones in their place. Raises InvalidArgument."""
    try:
        merged = msgspec.convert(msgspec.structs.asdict(stored) | given, BackupSettings)
        parse_duration_ns(merged.max_pause)
    except ValueError as error:
        raise InvalidArgument(f"invalid backup settings: {error}") from error
    if not merged.repository:
        hint = "name one with `sampan backup --to REPOSITORY`, or with --from to read it"
        raise InvalidArgument("this engine has no backup repository", hint=hint)
    if merged.webhook and not merged.webhook.startswith(("http://", "https://")):
        raise InvalidArgument("the webhook must be an http or https address")
    if merged.schedule != "off":
        parse_schedule(merged.schedule, merged.timezone)
    parse_keep(merged.keep)
    return merged


class BackupJob:
    def __init__(self, folder: Path, client: Client, request: model.BackupRequest) -> None:
        self._folder, self._client, self._request = folder, client, request
        self._work = folder / "work"
        self._backup = ""
        self._saved: list[str] = []
        self._problems: list[str] = []

    def run(self, kind: str) -> JobOutcome:
        try:
            if kind in {"list", "dump"}:  # they may run beside another job
                getattr(self, f"_{kind}")()
            else:
                trial.clean(self._client, self._work)
                self._work.mkdir(parents=True)
                try:
                    getattr(self, f"_{kind}")()
                finally:
                    trial.clean(self._client, self._work)
        except InvalidArgument as error:
            return JobOutcome(error=error.message, hint=error.hint, is_refusal=True)
        except SampanError as error:
            return JobOutcome(backup=self._backup, error=error.message, hint=error.hint)
        except OSError as error:
            return JobOutcome(backup=self._backup, error=SystemFailed(error).message)
        text = "; ".join(self._problems)
        return JobOutcome(backup=self._backup, error=text, is_complete=not text, saved=self._saved)

    def _read_settings(self) -> BackupSettings:
        stored = read_record(self._folder / "settings.json", BackupSettings)
        return merge_settings(stored, self._request.settings)

    def _open(self, settings: BackupSettings | None = None) -> BackupSession:
        settings = settings or self._read_settings()
        if not settings.key:
            raise InvalidArgument("the repository's key is missing", hint="give it with --key-file")
        info = self._client.get("/info")
        restic = Restic(settings, self._folder / "cache", f"sampan-{info['ID'][:8]}")
        return BackupSession(self._client, restic, settings, self._work, self._problems)

    def _clean(self) -> None:
        """Do nothing: `run` cleans before and after every job."""

    def _save(self) -> None:
        settings, new_key = self._read_settings(), self._folder / "new-key"
        given = self._request.settings
        if is_new := not settings.key:  # on disk before a repository depends on it
            settings = msgspec.structs.replace(
                settings, key=read_record(new_key, str) or secrets.token_urlsafe(32)
            )
            write_record(new_key, settings.key)
        session = self._open(settings)
        if not given.keys() & {"repository", "key"}:  # even if the repository is out of reach
            write_record(self._folder / "settings.json", settings)
        try:
            snapshots = session.restic.list_snapshots()
        except ResticFailed as error:
            if error.is_wrong_key or "repository" not in given:  # a disk may not be mounted
                raise
            session.restic.run("init")
            snapshots = []
        if is_new:
            session.say(
                f"The key of your backups is\n\n    {settings.key}\n\nIt isn't shown again. "
                "Keep it outside this machine: without it nothing can be restored."
            )
        write_record(self._folder / "settings.json", settings)
        new_key.unlink(missing_ok=True)
        writer = BackupWriter(session, snapshots)
        self._backup, self._saved = writer.save(), writer.saved

    def _restore(self) -> None:
        session = self._open()
        self._backup, index = session.read_index(self._request.backup)
        session.say(f"Restoring from backup {self._backup}")
        if self._request.target:
            restoring.restore_volume(session, index, self._request)
        else:
            restoring.restore_all(session, index)

    def _test(self) -> None:
        session = self._open()
        self._backup, index = session.read_index(self._request.backup)
        trial.try_backup(session, index)
        if not self._problems:
            session.say(f"Backup {self._backup} passed the test")
        if "repository" not in self._request.settings:
            forget_unused(session.restic)
            session.restic.run("prune")

    def _dump(self) -> None:
        session, name = self._open(), self._request.target
        self._backup, index = session.read_index(self._request.backup)
        if name not in index.dumps:
            raise NotFound(f"backup {self._backup} has no dump of {name}")
        for chunk in session.restic.read_file(index.dumps[name], f"{name}.dump"):
            send(data=chunk)

    def _list(self) -> None:
        state = read_record(self._folder / "state.json", model.BackupState)
        backups = [
            {
                "ID": one["short_id"],
                "Created": one["time"],
                "Engine": one["hostname"],
                "Volumes": int(one["facts"]["volumes"]),
                "Containers": int(one["facts"]["containers"]),
                "Size": int(one["facts"]["size"]),
                "Problems": int(one["facts"]["problems"]),
                "Test": state.tests.get(one["short_id"], ""),
            }
            for one in reversed(select_backups(self._open().restic.list_snapshots()))
        ]
        send(listing={"Backups": backups, "Next": state.due_ns // 10**9, "Failure": state.failure})


def _end_with_daemon() -> None:
    os.read(0, 1)
    os.killpg(0, signal.SIGKILL)


def main(kind: str, folder: str, socket: str) -> None:
    request = msgspec.json.decode(sys.stdin.buffer.readline(), type=model.BackupRequest)
    threading.Thread(target=_end_with_daemon, daemon=True).start()
    client = Client(EngineAddress(f"unix://{socket}"))
    send(outcome=BackupJob(Path(folder), client, request).run(kind))


if __name__ == "__main__":
    main(*sys.argv[1:])
