"""/backups: the jobs that `sampan` asks for, and what these ask of the engine. Not Docker's."""

import asyncio
from collections.abc import AsyncGenerator
from functools import partial

from aiohttp import web

from sampan.engine.backups.coverage import BackupCoverage
from sampan.engine.backups.model import BackupRequest, JobKind
from sampan.engine.backups.pauses import BackupPauses
from sampan.engine.backups.service import BackupService
from sampan.server import streams
from sampan.server.call import JSON, EngineCall
from sampan.server.routes import EngineRoute, answer

_ASKED: tuple[JobKind, ...] = ("save", "restore", "test", "list", "dump")


def make_backup_routes(
    service: BackupService, coverage: BackupCoverage, pauses: BackupPauses
) -> list[EngineRoute]:
    async def run_job(kind: JobKind, call: EngineCall) -> web.StreamResponse:
        lines = await service.begin(kind, await call.body(BackupRequest))
        return await streams.send_bytes(call, lines, JSON)

    async def pause(call: EngineCall) -> web.StreamResponse:
        """Answer when the containers are paused, and keep them so until the client leaves."""
        if not call.texts("id"):
            async with pauses.hold([]):
                return call.empty()

        async def hold() -> AsyncGenerator[bytes, None]:
            async with pauses.hold(call.texts("id")):
                yield b"{}\n"
                await asyncio.Event().wait()

        return await streams.send_bytes(call, hold(), JSON)

    return [
        *(EngineRoute("POST", f"/backups/{kind}", partial(run_job, kind)) for kind in _ASKED),
        EngineRoute("POST", "/backups/pause", pause),
        answer("GET /backups/status", lambda _: coverage.describe()),
    ]
