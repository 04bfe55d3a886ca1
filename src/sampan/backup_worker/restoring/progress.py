"""Track the progress of a restore from within the job, so that the restore can be resumed.

The daemon owns the records (engine/backups/restore_store.py). A call here returns once its mark is
on disk. Data is identified by the names of `RestoreItem`.
"""

import os
from collections.abc import Sequence
from pathlib import Path

import msgspec

from sampan.backup_worker.install import UNFINISHED_MARKER
from sampan.backup_worker.model import SavedTree
from sampan.backup_worker.session import BackupSession
from sampan.engine.backups.restore_record import RestoreItem, RestorePlan, StagedItem
from sampan.engine.backups.sources import is_within
from sampan.linux.sync import sync_file_system


def make_item_name(tree: SavedTree, parts: Sequence[str] = ()) -> str:
    """Return the name under which a tree, or the path `parts` in it, is recorded."""
    return "/".join([tree.volume or tree.path, *parts])


class RestoreProgress:
    """The running restore's progress. `resumed` has the items of its earlier attempts, by name."""

    def __init__(self, session: BackupSession, backup: str) -> None:
        self._session = session
        self._backup = backup
        self._records = session.read_restores()
        running = self._records[-1]
        self._is_replacing = running.request.replace
        self.resumed = {item.name: item for item in running.items}  # from earlier attempts

    def is_done(self, name: str, target: Path) -> bool:
        """Return whether an earlier attempt of this restore has put the data at `target`.

        Unless the restore replaces data, a completed move is also recognized by the staged mtime.
        """
        item = self.resumed.get(name)
        if item is None or not os.path.lexists(target):
            return False
        # Without its mark, a replacement is repeated: the old data may have the same mtime.
        if item.is_done or self._is_replacing:
            return item.is_done
        is_moved = target.lstat().st_mtime_ns == item.staged_mtime_ns
        return is_moved and not os.path.lexists(target / UNFINISHED_MARKER)

    def is_pending(self, name: str) -> bool:
        """Return whether this restore, or an unfinished earlier one, plans to write the item."""
        return name in self._list_pending()

    def is_reserved(self, name: str) -> bool:
        """Return whether the volume was empty and unused when a restore blocked it.

        The content of such a volume may be replaced.
        """
        blocked = [item for record in self._records for item in record.blocked]
        return any(item.name == name and item.is_reserved for item in blocked)

    def plan(self, items: list[RestoreItem], starts: Sequence[str] = ()) -> None:
        """Store what this restore will do.

        From now on, containers that use the items can't start.
        """
        self._post("plan", RestorePlan(self._backup, items, list(starts)))
        self._records = self._session.read_restores()

    def mark_staged(self, name: str, staged: Path) -> None:
        """Record the staged data's mtime, by which a resumed restore detects a finished move."""
        self._post("staged", StagedItem(name, staged.lstat().st_mtime_ns))

    def mark_done(self, tree: SavedTree, target: Path, parts: Sequence[str] = ()) -> None:
        """Make the data at `target` durable, and mark it and the pending data in it as restored."""
        name = make_item_name(tree, parts)
        inside = [
            pending
            for pending in self._list_pending()
            if is_within(pending, [name]) and (tree.volume or tree.contains(pending))
        ]
        sync_file_system(target if os.path.ismount(target) and target.is_dir() else target.parent)
        self._post("done", [name, *inside])

    def _list_pending(self) -> list[str]:
        return [item.name for record in self._records for item in record.pending]

    def _post(self, step: str, body: object) -> None:
        self._session.client.post(f"/backups/restore/{step}", body=msgspec.to_builtins(body))
