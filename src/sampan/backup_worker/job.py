"""The backup job process: `python -m sampan.backup_worker.job KIND FOLDER SOCKET`.

The daemon starts the job in a new session and writes the request to stdin as one line. The job uses
the Engine API at SOCKET like any client, and writes JSON lines (output.py), ending with the
`outcome`. EOF on stdin means that the daemon has exited: the job then kills its process group.
"""

import gc
import os
import secrets
import shlex
import signal
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import msgspec
from msgspec.structs import replace

from sampan.backup_worker import listing
from sampan.backup_worker.dumps import find_service_dump
from sampan.backup_worker.index_v1 import convert_objects
from sampan.backup_worker.model import BackupIndex
from sampan.backup_worker.output import StepCounter, send
from sampan.backup_worker.restic import Restic
from sampan.backup_worker.restore_test.copies import clean_up_job
from sampan.backup_worker.restore_test.testing import RestoreTest
from sampan.backup_worker.restoring.engine import (
    EngineRestorer,
    check_no_unfinished,
    restore_swarm,
    select_project,
)
from sampan.backup_worker.restoring.files import FileRestorer
from sampan.backup_worker.restoring.progress import RestoreProgress
from sampan.backup_worker.retention import select_backups
from sampan.backup_worker.saving.plan import list_plan
from sampan.backup_worker.saving.writer import BackupWriter
from sampan.backup_worker.session import BackupSession, fetch_engine_data, format_error
from sampan.backup_worker.settings import check_paths, merge_settings
from sampan.backup_worker.targets import find_container
from sampan.client.api import Client
from sampan.client.transport import EngineAddress
from sampan.engine.backups import model
from sampan.engine.backups.model import BackupSettings, JobOutcome, read_record, write_record
from sampan.engine.backups.restore_record import read_restores
from sampan.errors import InvalidArgument, NotFound, SampanError, Unavailable
from sampan.lib.go.gotime import parse_ns

_NEW_KEY_MESSAGE = (
    "The key of your backups is\n\n    {}\n\nIt isn't shown again. "
    "Keep it outside this machine: without it nothing can be restored."
)


class BackupJob:
    """One job: a backup, a restore, a restore test or a listing."""

    def __init__(self, directory: Path, client: Client, request: model.BackupRequest) -> None:
        self._directory = directory
        self._client = client
        self._request = request
        self._work_dir = directory.resolve() / "work"
        self._settings_file = directory / "settings.json"
        self._outcome = JobOutcome()
        self._problems: dict[str, str] = {}

    def run(self, kind: str) -> JobOutcome:
        """Run the method `_<kind>`; report SampanError and OSError in the returned outcome.

        The outcome's error also lists the recorded problems, and InvalidArgument sets
        `is_rejected`. Jobs that run exclusively clean up the work directory before and afterwards.
        """
        failures = []
        hint = ""
        try:
            if kind in model.READ_ONLY_JOBS:
                getattr(self, f"_{kind}")()
            else:
                clean_up_job(self._client, self._work_dir)
                self._work_dir.mkdir(parents=True)
                try:
                    getattr(self, f"_{kind}")()
                finally:
                    clean_up_job(self._client, self._work_dir)
        except InvalidArgument as error:
            return JobOutcome(error=error.message, hint=error.hint, is_rejected=True)
        except (SampanError, OSError) as error:
            failures = [format_error(error)]
            hint = getattr(error, "hint", "")
        failures += [f"{subject}: {reason}" for subject, reason in self._problems.items()]
        if self._outcome.unsaved:
            hint = "to exclude data intentionally, use `sampan backup --exclude PATH_OR_VOLUME`"
        return replace(self._outcome, error="; ".join(failures), hint=hint)

    def _read_settings(self) -> BackupSettings:
        """Return the stored settings merged with the request's. Raises InvalidArgument."""
        return merge_settings(
            read_record(self._settings_file, BackupSettings), self._request.settings
        )

    def _list_included(self) -> list[str]:
        """Return the `--include` values of this request, without the stored ones."""
        return msgspec.convert(self._request.settings, BackupSettings).include

    def _open_session(self, settings: BackupSettings | None = None) -> BackupSession:
        """Create a session. Raises InvalidArgument if the repository or key isn't set."""
        settings = settings or self._read_settings()
        if not settings.repository:
            hint = "specify one with `sampan backup --to REPOSITORY`, or with --from to read it"
            raise InvalidArgument("this engine has no backup repository", hint=hint)
        if not settings.key:
            raise InvalidArgument("the repository's key is missing", hint="pass it with --key-file")
        host = f"sampan-{self._client.get('/info')['ID'][:8]}"
        restic = Restic(settings, self._directory / "cache", host)
        steps = StepCounter(shows_bytes=self._request.progress)
        return BackupSession(self._client, restic, settings, self._work_dir, steps, self._problems)

    def _open_backup(self, *, announce: bool = False) -> tuple[BackupSession, BackupIndex]:
        """Select the requested backup, record its ID in the outcome, and read its index.

        With `announce`, also send "Restoring from backup ..." to the client.
        """
        session = self._open_session()
        backup = session.choose_backup(self._request.backup, self._request.until_s)
        self._outcome = JobOutcome(backup=backup.short_id)
        if announce:
            # Include the time zone, because the client's may differ.
            created = time.strftime(
                "%Y-%m-%d %H:%M %Z", time.localtime(parse_ns(backup.time) / 1e9)
            )
            send(text=f"Restoring from backup {backup.short_id} of {created}")
        index = session.read_index(backup)
        return session, index

    def _clean(self) -> None:
        """Do nothing: `run` cleans before and after every job."""

    def _save(self) -> None:
        """Store the settings, make a backup and set the outcome.

        Generates and prints a key if there is none. Creates the repository only if the request
        names it. A new repository or key is stored only after restic has connected with it.
        """
        settings = self._read_settings()
        new_key_file = self._directory / "new-key"
        overrides = self._request.settings
        check_paths(settings, overrides, fetch_engine_data(self._client))
        if is_new_key := bool(settings.repository) and not settings.key:
            settings = replace(
                settings, key=read_record(new_key_file, str) or secrets.token_urlsafe(32)
            )
            write_record(new_key_file, settings.key)  # on disk before a repository depends on it
        session = self._open_session(settings)
        restic = session.restic  # a stored repository isn't created: its disk may not be mounted
        connect = restic.open_or_create if "repository" in overrides else restic.list_snapshots
        with ThreadPoolExecutor(1) as pool:  # the files are scanned meanwhile
            snapshots = pool.submit(connect)
            if is_new_key or overrides.keys() & {"repository", "key"}:
                snapshots.result()  # these settings are stored only if they work
            if is_new_key:
                send(text=_NEW_KEY_MESSAGE.format(settings.key))
            write_record(self._settings_file, settings)
            new_key_file.unlink(missing_ok=True)
            writer = BackupWriter(session, snapshots, self._list_included())
        self._outcome = writer.save()

    def _plan(self) -> None:
        """Send what a backup would save, for `--dry-run`.

        Raises InvalidArgument for bad settings.
        """
        settings = self._read_settings()
        engine = fetch_engine_data(self._client)
        check_paths(settings, self._request.settings, engine)
        send(
            listing=list_plan(
                self._client, engine, settings, self._directory, self._list_included()
            )
        )

    def _recall(self) -> None:
        """Set the outcome to this engine's last saved data and last complete backup.

        Reads both from the repository, and omits incomplete trees. Does nothing without a backup.
        """
        session = self._open_session()
        backups = select_backups(session.restic.list_snapshots())
        backups = [backup for backup in backups if backup.hostname == session.restic.host]
        if not backups:
            return
        trees = session.read_index(backups[-1]).trees
        trees = [part for tree in trees if not tree.error for part in (tree, *tree.nested)]
        self._outcome = JobOutcome(saved=[tree.volume or tree.path for tree in trees])
        for backup in backups:
            if not backup.problem_count:
                run = model.BackupRun("save", "complete", parse_ns(backup.time), backup.short_id)
                self._outcome = replace(self._outcome, last_good=run)

    def _restore(self) -> None:
        """Restore the requested target, swarm or project, or else the whole engine.

        A resumed restore uses the same backup. A whole-engine restore also stores the backup's
        settings if this engine has none. After a project or engine restore, says how to enable
        backups if this engine has no repository.
        """
        if planned := read_restores(self._directory)[-1].backup:  # `latest` may have changed since
            self._request = replace(self._request, backup=planned)
        session, index = self._open_backup(announce=True)
        progress = RestoreProgress(session, self._outcome.backup)
        request = self._request
        convert_objects(session, index, containers=not request.target)
        if request.target:
            FileRestorer(session, index, request, progress).restore_target()
            return
        if request.swarm:
            progress.plan([])
            restore_swarm(session, index)
            return
        if request.project:
            select_project(index, request.project)
        elif index.settings and not self._settings_file.exists():
            write_record(self._settings_file, index.settings)  # a later `--to` reuses them
        if not (request.backup or request.until_s):
            check_no_unfinished(session, index, self._outcome.backup, request.project)
        EngineRestorer(session, index, request, progress).restore()
        if read_record(self._settings_file, BackupSettings).repository:
            return
        if request.project:  # the source engine may still be using its repository
            command = "sampan backup --to REPOSITORY"
            send(text=f"This engine makes no backups yet. Give it its own repository: `{command}`")
        else:
            repository = session.settings.repository
            repository = shlex.quote(repository) if repository.startswith("/") else "REPOSITORY"
            command = f"sampan backup --to {repository} --key-file FILE"
            send(text=f"This engine makes no backups yet. To resume them, run `{command}`")

    def _test(self) -> None:
        """Run a restore test of the requested backup, and record the results in the outcome.

        If there were no problems, tells the client that the backup passed.
        """
        session, index = self._open_backup()
        convert_objects(session, index, containers=True)
        test = RestoreTest(session, index)
        test.run()
        self._outcome = replace(
            self._outcome,
            untested=test.untested,
            unverified=test.unverified,
            verified_services=sorted(test.verified_services),
        )
        if not self._problems:
            suffix = f"; {len(test.unverified)} not verified" if test.unverified else ""
            suffix += f"; not tested: {', '.join(test.untested)}" if test.untested else ""
            send(text=f"Backup {self._outcome.backup} passed the test{suffix}")

    def _dump(self) -> None:
        """Stream a saved database dump to the client.

        The request's target names a dump, a container or a swarm service. Raises NotFound.
        """
        session, index = self._open_backup()
        name = self._request.target
        if name not in index.dumps and (container := find_container(index, name)):
            name = container.Name
        elif name not in index.dumps:
            name = find_service_dump(index.dumps, name) or name
        if name not in index.dumps:
            hint = f"it has dumps of {', '.join(index.dumps)}" if index.dumps else ""
            raise NotFound(f"backup {self._outcome.backup} has no dump of {name}", hint=hint)
        for chunk in session.restic.read_file(index.dumps[name], f"{name}.dump"):
            send(data=chunk)

    def _list(self) -> None:
        """Send the list of backups. Raises Unavailable if the repository can't be read."""
        state = read_record(self._directory / "state.json", model.BackupState)
        try:
            backups = select_backups(self._open_session().restic.list_snapshots())
        except Unavailable as error:  # the user may want to know why the last backup failed
            error.hint = error.hint or (
                state.failure and f"the last backup failed: {state.failure}"
            )
            raise
        listing.send_backups(backups, state)

    def _files(self) -> None:
        """Send a backup's volumes, paths and dumps, or the files of the requested target."""
        session, index = self._open_backup()
        request = self._request
        convert_objects(session, index, containers=False)
        if request.target:
            listing.send_files(
                session.restic, index, request.target, is_recursive=request.recursive
            )
        else:
            listing.send_content(index)


def _exit_with_daemon() -> None:
    """Wait for EOF on stdin, then kill this process group."""
    os.read(0, 1)
    os.killpg(0, signal.SIGKILL)


def main(kind: str, directory: str, socket: str) -> None:
    """Read the request from stdin, run the job, and send its outcome.

    Kills the process group if the daemon exits first.
    """
    request = msgspec.json.decode(sys.stdin.buffer.readline(), type=model.BackupRequest)
    threading.Thread(target=_exit_with_daemon, daemon=True).start()
    client = Client(EngineAddress(f"unix://{socket}"))
    try:
        send(outcome=BackupJob(Path(directory), client, request).run(kind))
    except BrokenPipeError:  # the daemon has exited; the next daemon reports this job
        os.killpg(0, signal.SIGKILL)


if __name__ == "__main__":
    gc.freeze()  # garbage collections, including the one at exit, then skip the modules
    main(*sys.argv[1:])
