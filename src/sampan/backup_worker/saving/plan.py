"""List what a backup would save, for `backup --dry-run`."""

from collections.abc import Collection
from pathlib import Path

from sampan.backup_worker.groups import measure_source, warn_about_omissions
from sampan.backup_worker.model import SavedTree
from sampan.backup_worker.output import send
from sampan.backup_worker.saving.changes import DiskReserve, FirstScan, can_reflink
from sampan.backup_worker.saving.losses import SourceHistory
from sampan.backup_worker.server import plan_engine_files
from sampan.client.api import Client
from sampan.engine.backups.model import BackupSettings
from sampan.engine.backups.sources import (
    REASON_EXCLUDED,
    DataSource,
    EngineData,
    list_sources,
)
from sampan.lib.units import format_human_size


def list_plan(
    client: Client,
    engine: EngineData,
    settings: BackupSettings,
    directory: Path,
    confirmed: Collection[str],
) -> list[dict[str, object]]:
    """Return a row for each source and engine file, and send the warnings.

    Scans the sources, excluded ones too, for their sizes. `directory` is the backup directory.
    """
    sources = list_sources(engine, settings)
    running = [user for user in engine.users if user.is_running]
    measured = []
    for source in sources:
        first_scan = FirstScan()
        is_measured = not source.error and source.skip_reason in {"", REASON_EXCLUDED}
        tree = (
            measure_source(source, full_scan=True, on_entry=first_scan.record_entry)
            if is_measured
            else None
        )
        measured.append((source, tree))
        if tree and not source.skip_reason and any(user.writes_to(tree.path) for user in running):
            _warn_about_long_pause(tree, sum(first_scan.busy.values()), directory)
    lost = SourceHistory(directory, engine, sources, confirmed).find_lost(engine)
    engine_trees = plan_engine_files(engine)
    measured += [(DataSource(path=tree.path, users={"the engine"}), tree) for tree in engine_trees]
    warn_about_omissions(client, engine, sources, engine_trees)
    return [_make_row(source, tree, lost.get(source.name, "")) for source, tree in measured]


def _warn_about_long_pause(tree: SavedTree, busy_bytes: int, directory: Path) -> None:
    """Warn if the tree's busy files can be neither copied nor reflinked into `directory`."""
    spare_bytes = max(DiskReserve(directory).measure_spare_bytes(), 0)
    if busy_bytes >= spare_bytes and not can_reflink(tree, directory):
        send(
            warning=f"Warning: the changes of {tree.title} would be read during its pause, which "
            f"is then longer: a copy needs {format_human_size(busy_bytes)}, and the data root "
            f"can spare {format_human_size(spare_bytes)}"
        )


def _make_row(source: DataSource, tree: SavedTree | None, loss: str) -> dict[str, object]:
    """Return a row with `Name`, `Size`, `Users`, `LeftOut` (skip reason), `Lack` and `Excluded`.

    `Lack` is why the source can't be saved. A `loss` is shown as `Lack` and overrides `LeftOut`. A
    source that is left out has neither `Lack` nor `Excluded`.
    """
    excluded = list(source.excluded)
    if tree and tree.entries > 1:
        excluded += [f"{source.path}/{pattern}" for pattern in source.patterns]
    left_out = "" if loss else source.skip_reason
    return {
        "Name": source.title,
        "Size": tree.size_bytes if tree else None,
        "Users": sorted(source.users),
        "LeftOut": left_out,
        "Lack": "" if left_out else loss or source.error,
        "Excluded": [] if left_out else excluded,
    }
