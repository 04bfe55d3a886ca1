"""/trash and /system/prunable: removed objects and prune previews. Not in the Docker API."""

from collections.abc import Awaitable, Callable, Sequence

from sampan.engine.prune_preview import PrunePreview
from sampan.engine.trash.undo import TrashService
from sampan.server.call import EngineCall
from sampan.server.routes import EngineRoute, json_route

# Deletes the recorder's log lines of these containers, or of all removed containers for None.
DeleteLogs = Callable[[Sequence[str] | None], Awaitable[None]]


def make_trash_routes(
    trash: TrashService, preview: PrunePreview, delete_logs: DeleteLogs
) -> list[EngineRoute]:
    async def empty(call: EngineCall) -> object:
        """Permanently delete the named or all trash entries, and their recorded logs.

        Without names, deletes the logs of all removed containers. Returns the TrashReport.
        """
        report = await trash.empty(call.texts("name"))
        await delete_logs([entry.Id for entry in report.Items] if call.texts("name") else None)
        return report

    async def list_prunable(call: EngineCall) -> object:
        kinds = call.texts("type")
        all_images = call.flag("all-images")
        return await preview.list_names(kinds, call.filters(), all_images=all_images)

    async def restore(call: EngineCall) -> object:
        names = call.texts("name")
        replacing = call.flag("replace")
        return await trash.restore(names, call.text("as"), replacing=replacing)

    return [
        json_route("GET /trash", lambda _: trash.describe()),
        json_route("POST /trash/undo", lambda _: trash.undo()),
        json_route("POST /trash/restore", restore),
        json_route("POST /trash/empty", empty),
        # not a prune option: an engine that ignored the option would delete data
        json_route("GET /system/prunable", list_prunable),
    ]
