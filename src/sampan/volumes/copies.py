"""Track the volume copies that this node has received from or sent to other nodes.

    <volumes>/.moving/<name>/     one per volume that moves, or was sent or received
      copy.json                   the last copy received completely: its mark, its tree
      <mark>/                     that tree, until it becomes the volume's content
      sent-<node>                 what a node has: mark of the last pass, files' signatures

Writing copy.json commits a copy once its tree is on disk; an earlier interruption leaves the
previous copy. A copy that became the volume's content is the base of the next incremental transfer,
as long as the volume is unchanged.

A `copy_id` is the ID of one transfer. All methods block. Callers serialize the operations on each
volume.
"""

from collections.abc import Mapping
from pathlib import Path

import msgspec

from sampan.lib.atomicfile import write_atomic
from sampan.lib.concurrency.thread_streams import BlockingSink, BlockingSource
from sampan.lib.go import gotime
from sampan.linux.sync import sync_file_system
from sampan.store.disk import walk_tree
from sampan.store.removal import remove_tree
from sampan.volumes.store import VolumeStore
from sampan.volumes.tree_stream import TreeSender, read_tree

MOVING_DIRECTORY = ".moving"


class ReceivedCopy(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A received copy.

    `copy_id` is the ID of its transfer, and `installed_ns` is when it was installed as the volume's
    content, 0 until then.
    """

    copy_id: str = msgspec.field(name="mark")
    installed_ns: int = msgspec.field(name="placed_ns", default=0)


class _SentRecord(msgspec.Struct, frozen=True, kw_only=True):
    """The last transfer to a node: its ID (`copy_id`), and the files' signatures by path."""

    copy_id: str = msgspec.field(name="mark")
    signatures: dict[str, int]


class VolumeCopyStore:
    def __init__(self, root: Path, volumes: VolumeStore) -> None:
        self._root = root / MOVING_DIRECTORY
        self._volumes = volumes

    def list_names(self) -> list[str]:
        """Return the names of the volumes that this node has shared with other nodes."""
        return sorted(path.name for path in self._root.iterdir()) if self._root.is_dir() else []

    def is_tracked(self, name: str) -> bool:
        """Return whether this node has a record of sharing the volume."""
        return self._get_directory(name).is_dir()

    def track(self, name: str) -> None:
        """Mark a volume as one that moves between nodes."""
        self._get_directory(name).mkdir(parents=True, exist_ok=True, mode=0o700)

    def find(self, name: str) -> ReceivedCopy | None:
        """Return the record of the volume's last completely received copy, or None."""
        try:
            body = (self._get_directory(name) / "copy.json").read_bytes()
        except FileNotFoundError:
            return None
        return msgspec.json.decode(body, type=ReceivedCopy)

    def is_empty(self, name: str) -> bool:
        """Return whether this node has no files in a volume of that name."""
        data = self._volumes.mountpoint(name)
        return not data.is_dir() or not any(data.iterdir())

    # --- receiving --------------------------------------------------------------------------------

    def find_base(self, name: str) -> str:
        """Return the mark of the local copy that the next one can build on; "" for none.

        An installed copy counts only if no entry of the volume has changed since.
        """
        copy = self.find(name)
        if copy is None:
            return ""
        if not copy.installed_ns:
            return copy.copy_id if (self._get_directory(name) / copy.copy_id).is_dir() else ""
        data = self._volumes.mountpoint(name)
        changes = (file_stat.st_ctime_ns > copy.installed_ns for _, file_stat in walk_tree(data))
        return copy.copy_id if data.is_dir() and not any(changes) else ""

    def receive(self, name: str, copy_id: str, base: str, source: BlockingSource) -> None:
        """Receive the copy `copy_id`, sharing unchanged files with the copy `base`.

        Tracks the volume, and replaces the previous copy without installing the new one. Raises
        DataLoss, InvalidArgument or OSError, and then leaves the previous copy unchanged.
        """
        self.track(name)
        directory = self._get_directory(name)
        copy = self.find(name)
        self._remove_stale_trees(name, copy)
        base_tree = None
        if base and copy is not None:
            installed_ns = copy.installed_ns
            base_tree = self._volumes.mountpoint(name) if installed_ns else directory / copy.copy_id
        tree = directory / copy_id
        tree.mkdir(mode=0o700)
        try:
            read_tree(source, tree, base_tree)
            sync_file_system(tree)
        except BaseException:
            remove_tree(tree)
            raise
        self._write_record(name, ReceivedCopy(copy_id=copy_id))
        self._remove_stale_trees(name, self.find(name))

    def install(self, name: str) -> None:
        """Make the last received copy the volume's content, and record the time.

        Creates the volume if needed. Does nothing if there is no copy, or it is already installed.
        """
        copy = self.find(name)
        if copy is None or copy.installed_ns:
            return
        tree = self._get_directory(name) / copy.copy_id
        if tree.is_dir():  # else a crash happened between these two steps
            self._volumes.replace(name, tree)
        self._write_record(name, ReceivedCopy(copy_id=copy.copy_id, installed_ns=gotime.now_ns()))

    def drop_copy(self, name: str) -> None:
        """Delete the received copy; the volume is retained."""
        (self._get_directory(name) / "copy.json").unlink(missing_ok=True)
        if self.is_tracked(name):
            self._remove_stale_trees(name, None)

    def untrack(self, name: str) -> None:
        """Delete all copies and records of a volume that no longer moves; retain the volume."""
        if self.is_tracked(name):
            remove_tree(self._get_directory(name))

    # --- sending ----------------------------------------------------------------------------------

    def send(self, name: str, node: str, copy_id: str, base: str, out: BlockingSink) -> int:
        """Write the changes since `base` to `out`; return the bytes of the files sent.

        Sends everything unless `base` was the last transfer to this node. Tracks the volume, and
        records the files' signatures under `copy_id`, as the base of the next transfer.
        """
        self.track(name)
        record = self._get_directory(name) / f"sent-{node}"
        sender = TreeSender(self._volumes.mountpoint(name), self._read_signatures(record, base))
        sender.write(out)
        sent = _SentRecord(copy_id=copy_id, signatures=sender.signatures)
        write_atomic(record, msgspec.msgpack.encode(sent), durable=False)
        return sender.sent_bytes

    def can_send_incrementally(self, name: str, node: str, base: str) -> bool:
        """Return whether the last copy sent to the node was `base`, so that changes suffice."""
        return bool(self._read_signatures(self._get_directory(name) / f"sent-{node}", base))

    def _read_signatures(self, record: Path, base: str) -> Mapping[str, int]:
        """Return the files' signatures from the last transfer if its mark is `base`, else {}."""
        if not base or not record.exists():
            return {}
        try:
            sent = msgspec.msgpack.decode(record.read_bytes(), type=_SentRecord)
        except msgspec.DecodeError:  # the record isn't fsynced, so a crash may truncate it
            return {}
        return sent.signatures if sent.copy_id == base else {}

    # --- helpers ----------------------------------------------------------------------------------

    def _get_directory(self, name: str) -> Path:
        return self._root / name

    def _write_record(self, name: str, copy: ReceivedCopy) -> None:
        """Save the record of the volume's received copy."""
        write_atomic(self._get_directory(name) / "copy.json", msgspec.json.encode(copy))

    def _remove_stale_trees(self, name: str, retained: ReceivedCopy | None) -> None:
        """Delete all received trees except that of `retained`."""
        for path in list(self._get_directory(name).iterdir()):
            if path.is_dir() and (retained is None or path.name != retained.copy_id):
                remove_tree(path)
