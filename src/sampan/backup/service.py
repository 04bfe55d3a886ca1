"""The daemon's side of backups: the routes, the schedule, and the reports of what happened.

The work itself is done by a child process (job.py), one at a time, so that neither restic nor a
remote server holds anything of the daemon's. Nothing runs on an engine without a repository.
"""

import asyncio
import logging
import os
import signal
import socket
import sys
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing, suppress
from functools import partial
from pathlib import Path

import aiohttp
import msgspec
from aiohttp import web

from sampan.backup import model
from sampan.backup.model import BackupRequest, JobKind, JobOutcome, read_record, write_record
from sampan.backup.pauses import BackupPauses
from sampan.engine.containers.run.pause import Pauser
from sampan.engine.containers.verb import Shared
from sampan.errors import Conflict
from sampan.lib.go.gotime import now_ns
from sampan.lib.log import fields
from sampan.server import streams
from sampan.server.call import JSON, EngineCall
from sampan.server.routes import EngineRoute

log = logging.getLogger(__name__)

_HOUR_NS = 3600 * 10**9
_TEST_AFTER_NS = 164 * _HOUR_NS  # a week, less the time that a backup and its test may take
_LOOK_S = 60.0  # the clock may be set, and the machine may sleep
_LINE_BYTES = 1 << 24
_WEBHOOK_WAITS_S = (0, 5, 60)
_TESTS_KEPT = 100
_OUTCOME = b'{"outcome":'
_ASKED: tuple[JobKind, ...] = ("save", "restore", "test", "list", "dump")
_NOUNS = {"save": "backup", "test": "restore test"}
_UNATTENDED = BackupRequest()

Listen = Callable[[socket.socket], Awaitable[None]]


class BackupService:
    """Jobs reach the Engine API by a socket of their own, at `address`."""

    def __init__(self, shared: Shared, *, folder: Path, address: Path) -> None:
        self._folder, self._address = folder, address
        self._workers, self._background = shared["workers"], shared["background"]
        self._events = shared["events"]
        self._pauses = BackupPauses(Pauser(**shared), folder / "paused.json")
        self._state = model.BackupState()
        self._job = asyncio.Lock()
        self._writing = asyncio.Lock()
        self._wake = asyncio.Event()
        self._is_active = self._is_cleaning = False

    def routes(self) -> list[EngineRoute]:
        jobs = [EngineRoute("POST", f"/backups/{one}", partial(self._serve, one)) for one in _ASKED]
        return [*jobs, EngineRoute("POST", "/backups/pause", self._serve_pause)]

    async def start(self, listen: Listen) -> None:
        """End what the last daemon's job left undone, and follow the schedule. `listen` serves the
        Engine API on a socket.
        """
        self._listen = listen
        if not await self._workers.run(self._folder.exists):
            return
        try:
            await self._pauses.release()
            self._state = await self._workers.run(
                read_record, self._folder / "state.json", model.BackupState
            )
            await self._activate()
            if self._state.running:
                await self._note(self._state.running, JobOutcome(error="the engine was stopped"))
        except Exception:  # the engine must start all the same
            log.exception("backups not started")

    async def _activate(self) -> None:
        if not self._is_active:
            self._folder.mkdir(mode=0o700, exist_ok=True)
            self._address.unlink(missing_ok=True)
            listener = socket.socket(socket.AF_UNIX)
            listener.bind(str(self._address))
            self._address.chmod(0o600)
            listener.listen()
            self._is_active = True
            await self._listen(listener)
            self._background.spawn(self._follow_schedule(), what="backup schedule")

    async def _serve(self, kind: JobKind, call: EngineCall) -> web.StreamResponse:
        request = await call.body(BackupRequest)
        await self._activate()
        lines = self._spawn(kind, request) if kind in {"list", "dump"} else self._run(kind, request)
        return await streams.send_bytes(call, lines, JSON)

    async def _serve_pause(self, call: EngineCall) -> web.StreamResponse:
        """Answer when the containers are paused, and keep them so until the client leaves."""
        if not call.texts("id"):
            async with self._pauses.hold([]):
                return call.empty()

        async def hold() -> AsyncGenerator[bytes, None]:
            async with self._pauses.hold(call.texts("id")):
                yield b"{}\n"
                await asyncio.Event().wait()

        return await streams.send_bytes(call, hold(), JSON)

    async def _spawn(self, kind: JobKind, request: BackupRequest) -> AsyncGenerator[bytes, None]:
        """Yield the lines of a job's process; the last one always is an outcome."""
        command = ["-P", "-m", "sampan.backup.job", kind, str(self._folder), str(self._address)]
        pipe = asyncio.subprocess.PIPE
        process = await asyncio.create_subprocess_exec(
            sys.executable,
            *command,
            stdin=pipe,
            stdout=pipe,
            limit=_LINE_BYTES,
            start_new_session=True,
        )
        assert process.stdin is not None
        assert process.stdout is not None
        last = msgspec.json.encode({"outcome": JobOutcome(error="its process ended unexpectedly")})
        try:
            process.stdin.write(msgspec.json.encode(request) + b"\n")
            while (line := await process.stdout.readline()).endswith(b"\n"):
                if line.startswith(_OUTCOME):
                    last = line
                    break
                yield line
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            await process.communicate()
        yield last

    async def _run(self, kind: JobKind, request: BackupRequest) -> AsyncGenerator[bytes, None]:
        """Yield the lines of a job that must run alone, and report its outcome. Raises Conflict."""
        if self._job.locked() and not self._is_cleaning:
            raise Conflict("a backup, restore or restore test is running: wait for its end")
        async with self._job:
            try:
                self._state.running = kind
                await self._store()
                async with aclosing(self._spawn(kind, request)) as lines:
                    async for line in lines:
                        if line.startswith(_OUTCOME):
                            outcome = msgspec.json.decode(line, type=dict[str, JobOutcome])
                            await self._note(
                                kind, outcome["outcome"], is_asked=request is not _UNATTENDED
                            )
                            await self._plan()
                        yield line
            finally:
                if kind != "clean":
                    self._wake.set()

    async def _run_unattended(self, *kinds: JobKind) -> None:
        for kind in kinds:
            async for _ in self._run(kind, _UNATTENDED):
                pass

    async def _store(self) -> None:
        async with self._writing:
            state = msgspec.to_builtins(self._state)
            with suppress(OSError):  # a full disk mustn't keep a failure from being reported
                await self._workers.run(write_record, self._folder / "state.json", state)

    async def _read_settings(self) -> model.BackupSettings:
        return await self._workers.run(
            read_record, self._folder / "settings.json", model.BackupSettings
        )

    async def _follow_schedule(self) -> None:
        while True:
            self._wake.clear()
            try:
                await self._look()
            except Exception:  # the boundary of the task: the next look may go better
                log.exception("backup schedule failed")
            left_s = (self._state.due_ns - now_ns()) / 1e9
            with suppress(TimeoutError):
                async with asyncio.timeout(left_s if 0 < left_s < _LOOK_S else _LOOK_S):
                    await self._wake.wait()

    async def _plan(self, *, again: bool = False) -> None:
        """Compute the next due time if the schedule has changed, or `again`."""
        from sampan.lib.cron import parse_schedule  # only engines with backups load it

        settings, state = await self._read_settings(), self._state
        is_on = settings.repository and settings.schedule != "off"
        schedule = f"{settings.schedule} {settings.timezone}" if is_on else ""
        if again or schedule != state.schedule:
            state.schedule, state.due_ns = schedule, 0
            if is_on:
                times = parse_schedule(settings.schedule, settings.timezone)
                state.due_ns = times.find_next_after(now_ns()) or 0
            await self._store()

    async def _look(self) -> None:
        """Clean up after a killed job, report a missed backup, and start a due one."""
        state = self._state
        if not self._job.locked() and state.running:  # its client has left
            state.running = ""
            await self._store()
        if not self._job.locked() and (self._folder / "work").exists():
            self._is_cleaning = True  # jobs wait for that
            try:
                await self._run_unattended("clean")
            finally:
                self._is_cleaning = False
        await self._plan()
        late_ns = now_ns() - state.due_ns
        is_missed = late_ns > _HOUR_NS
        if not state.due_ns or late_ns < 0 or (self._job.locked() and not is_missed):
            return
        await self._plan(again=True)
        if is_missed:
            why = "another job is still running" if self._job.locked() else "the engine was down"
            await self._report("missed", "", f"a backup was missed: {why}")
        if not self._job.locked():
            is_test_due = now_ns() - state.tested_ns > _TEST_AFTER_NS
            kinds: list[JobKind] = ["save", "test"] if is_test_due else ["save"]
            self._background.spawn(self._run_unattended(*kinds), what="scheduled backup")

    async def _note(self, kind: str, outcome: JobOutcome, *, is_asked: bool = False) -> None:
        """Record a job's outcome and report it, unless it refuses what a user has just asked."""
        state = self._state
        state.running = ""
        if outcome.is_refusal and is_asked:
            kind = "refusal"
        if kind == "save":
            state.failure = outcome.error
        if kind == "test" and outcome.backup:
            state.tested_ns = now_ns()
            state.tests[outcome.backup] = f"failed: {outcome.error}" if outcome.error else "passed"
            state.tests = dict(list(state.tests.items())[-_TESTS_KEPT:])
        await self._store()
        if not outcome.error and kind != "clean":
            self._events.publish("backup", kind, outcome.backup)
        elif outcome.error and kind in _NOUNS:
            text = f"the {_NOUNS[kind]} failed: {outcome.error}"
            await self._report(f"{kind}-failed", outcome.backup, text)
        elif outcome.error:
            log.warning(fields("backup job failed", kind=kind, reason=outcome.error))

    async def _report(self, action: str, backup: str, text: str) -> None:
        """Report a failure in the log, as an event, and to the webhook."""
        log.error(fields(f"backup {action}", reason=text))
        self._events.publish("backup", action, backup, {"error": text})
        if address := (await self._read_settings()).webhook:
            host = socket.gethostname()
            body = {"event": action, "host": host, "backup": backup, "text": f"{host}: {text}"}
            self._background.spawn(_call_webhook(address, body), what="backup webhook")


async def _call_webhook(address: str, body: dict[str, str]) -> None:
    limit = aiohttp.ClientTimeout(total=10)
    async with aiohttp.ClientSession(timeout=limit, trust_env=True) as session:
        for wait_s in _WEBHOOK_WAITS_S:
            await asyncio.sleep(wait_s)
            with suppress(aiohttp.ClientError, TimeoutError):
                async with session.post(address, json=body, raise_for_status=True):
                    return
    log.error("backup webhook not delivered")
