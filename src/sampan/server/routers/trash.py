"""/trash and /system/prunable: removed objects and prune previews. Not in the Docker API."""

from collections.abc import Awaitable, Callable, Sequence

from sampan.engine.prune_preview import PrunePreview
from sampan.engine.trash.undo import TrashService
from sampan.server.call import EngineCall
from sampan.server.routes import EngineRoute, answer

# Deletes the recorder's log lines of these containers, or of all removed containers for None.
ForgetLogs = Callable[[Sequence[str] | None], Awaitable[None]]


def make_trash_routes(
    trash: TrashService, preview: PrunePreview, forget_logs: ForgetLogs
) -> list[EngineRoute]:
    async def empty(call: EngineCall) -> object:
        """Permanently delete the named or all trash entries, and their recorded logs."""
        report = await trash.empty(call.texts("name"))
        await forget_logs([entry.Id for entry in report.Items] if call.texts("name") else None)
        return report

    async def list_prunable(call: EngineCall) -> object:
        kinds = call.texts("type")
        whole = call.flag("all-images")
        return await preview.list_names(kinds, call.filters(), all_images=whole)

    async def restore(call: EngineCall) -> object:
        names = call.texts("name")
        replacing = call.flag("replace")
        return await trash.restore(names, call.text("as"), replacing=replacing)

    return [
        answer("GET /trash", lambda _: trash.describe()),
        answer("POST /trash/undo", lambda _: trash.undo()),
        answer("POST /trash/restore", restore),
        answer("POST /trash/empty", empty),
        # not a prune option: an engine that ignored the option would delete data
        answer("GET /system/prunable", list_prunable),
    ]
