"""/backups: start backup jobs, and serve those jobs' requests. Not in the Docker API."""

from functools import partial

from aiohttp import web

from sampan.engine.backups.coverage import BackupCoverage
from sampan.engine.backups.model import BackupRequest, JobKind, PauseRequest
from sampan.engine.backups.pauses import BackupPauses
from sampan.engine.backups.restore_record import RestorePlan, StagedItem
from sampan.engine.backups.restore_runner import AbortReport, RestoreRunner
from sampan.engine.backups.service import BackupService
from sampan.server import streams
from sampan.server.call import JSON, EngineCall
from sampan.server.routes import EngineRoute, json_route, with_body

_JOB_KINDS: tuple[JobKind, ...] = ("save", "restore", "test", "list", "files", "dump", "plan")


def make_backup_routes(
    service: BackupService, coverage: BackupCoverage, pauses: BackupPauses
) -> list[EngineRoute]:
    """Return the routes under /backups: jobs, restore steps, pauses, claims and status."""

    async def run_job(kind: JobKind, call: EngineCall) -> web.StreamResponse:
        """Begin a backup job of this kind, and stream its JSON lines."""
        lines = await service.begin(kind, await call.body(BackupRequest))
        return await streams.send_bytes(call, lines, JSON)

    async def pause(call: EngineCall) -> web.StreamResponse:
        """Pause the containers, respond, and keep them paused until the client disconnects.

        Without a body and without `id`, responds 204.
        """
        request = await call.optional_body(PauseRequest)
        ids = call.texts("id")
        if not (request or ids):
            return call.empty()
        return await streams.send_bytes(call, pauses.hold(request or PauseRequest(), ids), JSON)

    async def hold_exclusive(call: EngineCall) -> web.StreamResponse:
        """Respond once the paths are unused, and block new users until the client disconnects."""
        return await streams.send_bytes(
            call, pauses.claim_exclusively(await call.body(list[str])), JSON
        )

    async def pin_volumes(call: EngineCall) -> web.StreamResponse:
        """Respond, and block removal of the named volumes until the client disconnects."""
        return await streams.send_bytes(
            call, pauses.protect_volumes(await call.body(list[str])), JSON
        )

    return [
        *(EngineRoute("POST", f"/backups/{kind}", partial(run_job, kind)) for kind in _JOB_KINDS),
        *_make_restore_routes(service.restores),
        EngineRoute("POST", "/backups/pause", pause),
        EngineRoute("POST", "/backups/alone", hold_exclusive),
        EngineRoute("POST", "/backups/kept", pin_volumes),
        json_route("GET /backups/users", lambda call: pauses.list_users(call.texts("path"))),
        json_route(
            "GET /backups/pause/{name}", lambda call: pauses.explain_interrupted(call.subject)
        ),
        json_route(
            "POST /backups/updated", lambda c: pauses.wait_for_update(c.text("container")), 204
        ),
        json_route("GET /backups/data", lambda _: coverage.describe_data()),
        json_route("GET /backups/status", lambda _: coverage.describe()),
    ]


def _make_restore_routes(runner: RestoreRunner) -> list[EngineRoute]:
    """Return the route that aborts restores, and the routes by which a job stores its steps."""

    async def abort(call: EngineCall) -> AbortReport:
        return await runner.abort(await call.optional_body(BackupRequest))

    add_plan = with_body(RestorePlan, lambda _, plan: runner.store.add_plan(plan))
    mark_staged = with_body(StagedItem, lambda _, staged: runner.store.mark_staged(staged))
    mark_done = with_body(list[str], lambda _, names: runner.store.mark_done(names))
    return [
        json_route("POST /backups/restore/abort", abort),
        json_route("POST /backups/restore/plan", add_plan, 204),
        json_route("POST /backups/restore/staged", mark_staged, 204),
        json_route("POST /backups/restore/done", mark_done, 204),
    ]
