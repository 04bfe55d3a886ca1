"""Restore the files of volumes and of the host: whole trees, or one file or folder of a tree."""

import os
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from sampan.backup import placing
from sampan.backup.model import BackupIndex, SavedTree, select_outermost
from sampan.backup.output import send
from sampan.backup.parents import make_parents, note_parents
from sampan.backup.scanning import scan_tree
from sampan.backup.session import BackupSession, locate_data
from sampan.engine.backups.model import BackupRequest
from sampan.engine.backups.sources import find_folder, is_within
from sampan.engine.definitions.model import EngineDefinitions
from sampan.errors import Conflict, InvalidArgument, NotFound
from sampan.volumes.model import LocalVolume
from sampan.volumes.snapshots import DATA, VolumeSnapshots, name_replaced
from sampan.wire import codec
from sampan.wire.volumes import VolumeCreate, VolumeView


class FileRestorer:
    """Restores trees. `verdicts` tells by their saved paths whether they have their data now."""

    def __init__(self, session: BackupSession, index: BackupIndex, request: BackupRequest) -> None:
        self._session, self._index, self._request = session, index, request
        self._root = session.work.parent.parent.resolve()
        self.verdicts: dict[str, bool] = {}

    def restore_trees(self, trees: Sequence[SavedTree]) -> None:
        """Restore the trees that have no data here, with `replace` the others too; of a tree that
        stays as it is, try the inner ones. A failure is the problem of the tree's title.
        """
        session, wanted = self._session, []
        for tree in trees:
            with session.attempt(tree.title):
                wanted += [tree] if self._is_wanted(tree) else []
        with session.attempt(*(tree.title for tree in wanted)):
            places = placing.fetch_trees(session, [(one, self._locate(one)) for one in wanted])
            for tree, place in zip(wanted, places, strict=True):
                with session.attempt(tree.title):
                    self._put(tree, place)
        failed = [one for one in trees if one.title in session.problems]
        self.verdicts |= {one.path: not (one.flaw or one in failed) for one in trees}
        rest = [one for one in trees if one not in wanted or one in failed]
        if inner := [tree.narrow(one) for tree in rest for one in tree.inner]:
            self.restore_trees(select_outermost(inner))

    def check_replaceable(self) -> None:
        """Raise Conflict if a tree is in use, so that a project isn't replaced in part."""
        for tree in self._index.trees:
            self._check_idle(self._locate(tree))

    def _is_wanted(self, tree: SavedTree) -> bool:
        """Return whether to restore the tree. Raises Conflict if it is kept but lacks its data."""
        target = self._locate(tree)
        if not target.exists():
            return True
        if not self._request.replace and not (target / placing.UNFINISHED).exists():
            ignored = tree.list_excluded(target) + placing.list_own_entries(target)
            here = scan_tree(str(target), ignored)
            is_less = 2 * here.entries < tree.entries or 2 * here.size_bytes < tree.size_bytes
            if here.has_data and is_less and target.is_dir() and not tree.engine_file:
                raise Conflict("it has less than half of the backup's data: use --replace")
            is_same = (here.entries, here.size_bytes) == (tree.entries, tree.size_bytes)
            is_empty = here.entries == 1 and target.is_dir() and not self._list_users(target)
            if here.has_data or (is_same and not is_empty):
                send(text=f"Kept {tree.title}: it exists")
                return False
        self._check_idle(target)
        return True

    def _locate(self, tree: SavedTree) -> Path:
        """Return the tree's path on this machine. Raises Conflict for a volume elsewhere."""
        if not tree.volume:
            return self._root / tree.engine_file if tree.engine_file else Path(tree.path).resolve()
        found = self._session.client.find(f"/volumes/{tree.volume}")
        volume = codec.convert(found or {}, VolumeView)
        if find_folder(volume.Options) != "":
            raise Conflict(f"volume {tree.volume} is a mount of another disk", hint="use --as NAME")
        return Path(volume.Mountpoint or self._root / "volumes" / tree.volume / DATA).resolve()

    def _list_users(self, target: Path) -> list[str]:
        """Return the running containers that mount the path, or something in it."""
        engine = locate_data(self._session.client)
        folders = {one.Name: find_folder(one.Options) for one in engine.volumes}
        return [
            user.name
            for user in engine.users
            for source in {folders.get(mount.Name) or mount.Source for mount in user.mounts} - {""}
            if user.is_running and is_within(os.path.realpath(source), [str(target)])
        ]

    def _check_idle(self, target: Path) -> None:
        if users := ", ".join(sorted(set(self._list_users(target)))):
            hint = "stop them first, or restore a copy with --as NAME"
            raise Conflict(f"{target} is in use by running containers: {users}", hint=hint)

    def _prepare(self, tree: SavedTree, place: Path) -> Path:
        """Create a fetched tree's volume or its folders, and return its path."""
        target, index = self._locate(tree), self._index
        if tree.volume:
            known = [one for one in index.definitions.Volumes if one.Name == tree.volume]
            volumes = known or [VolumeCreate(Name=tree.volume)]
            self._session.create(EngineDefinitions(Volumes=volumes))
        elif index.version == 1:  # restic has restored the parents, unless the tree was cloned
            root = place.parents[tree.stored.count("/") - 1]
            note_parents(index.parents, str(target.parent), root)
        make_parents(index.parents, str(target.parent))
        return target

    def _put(self, tree: SavedTree, place: Path) -> None:
        target = self._prepare(tree, place)
        self._check_idle(target)
        if tree.volume and target.name == DATA and not target.is_mount() and any(target.iterdir()):
            kept: Path | None = self._swap_volume(tree, place, target)
        elif kept := placing.put_tree(place, target):
            send(text=f"Kept its former content as {kept}")
        for end in tree.excluded if kept else ():
            with suppress(FileNotFoundError, NotADirectoryError, Conflict):
                placing.put_part(kept or place, target, end.split("/")[1:], replace=False)
        send(text=f"Restored {tree.title}")

    def _swap_volume(self, tree: SavedTree, place: Path, target: Path) -> Path:
        """Give a volume the fetched files, and keep its own as a snapshot; return that folder."""
        snapshots = VolumeSnapshots(LocalVolume(tree.volume, "local", target, 0))
        (draft := place.with_name(name := name_replaced())).mkdir(0o700)
        place.rename(draft / DATA)
        snapshots.add(name, draft)
        snapshots.exchange(folder := snapshots.get(name).folder)
        send(text=f"Kept the former content of {tree.title} as its snapshot {name}")
        return folder / DATA

    def restore_target(self) -> None:
        """Restore the request's `VOLUME`, `VOLUME:FILE` or `/PATH`. Raises NotFound, Conflict."""
        request = self._request
        tree, parts = self._find_target()
        part = (
            tree.narrow(SavedTree(path="/".join([tree.path, *parts]), stored="")) if parts else tree
        )
        if request.rename.startswith("/"):
            tree, parts = replace(part, path=request.rename, volume="", engine_file=""), []
        elif request.rename:  # a copy belongs to no project
            tree = replace(tree, volume=request.rename)
        target = self._locate(tree).joinpath(*parts)
        has_data = os.path.lexists(target) and (parts or scan_tree(str(target)).has_data)
        if has_data and not request.replace:
            raise placing.refuse_overwriting(request.rename or request.target)
        self._check_idle(target)
        if not parts:
            self._put(tree, *placing.fetch_trees(self._session, [(tree, target)]))
            return
        [place] = placing.fetch_trees(self._session, [(part, target)])
        root = self._prepare(tree, fetched := place.parents[len(parts) - 1])
        if not root.exists():
            fetched.rename(root)
        elif kept := placing.put_part(fetched, root, parts, replace=request.replace):
            send(text=f"Kept its former content beside it, as {kept}")
        send(text=f"Restored {'/'.join(parts)} in {tree.title}")

    def _find_target(self) -> tuple[SavedTree, list[str]]:
        """Return the tree that holds the request's target, and the names that lead to it there."""
        index, target = self._index, self._request.target
        if target.startswith("/"):
            names = [name for name in index.aliases if is_within(target, [name])]
            name = max(names, key=len, default="")
            path = index.resolve(name) + target.removeprefix(name)
            tree = index.find_tree(path)
            if tree and (inner := [one for one in tree.inner if one.path == path]):
                tree = tree.narrow(inner[0])
            file = path.removeprefix(tree.path) if tree else ""
        else:
            volume, _, file = target.partition(":")
            tree = next((one for one in index.trees if one.volume == volume), None)
        parts = [part for part in file.split("/") if part not in {"", "."}]
        if ".." in parts:
            raise InvalidArgument(f"invalid path: {file}")
        if tree is None:
            hint = "name a volume, a bind mount or a path in one, or a project with --project"
            raise NotFound(f"the backup has no files of {target}", hint=hint)
        return tree, parts
