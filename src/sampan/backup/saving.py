"""Make a backup: dumps, images, files, the index; then remove what the retention rules let go.

All files are first read while the containers run. A group whose containers wrote meanwhile is read
again with these paused, which takes only the changed files. Where the file system has reflinks,
such a group is cloned instead, and runs again while restic reads the clone.

Each call of restic takes half a second and more, to derive the key: none is made in vain.
"""

import hashlib
import os
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from operator import attrgetter
from pathlib import Path

import msgspec

from sampan.backup.dumps import DumpFailed, read_dump
from sampan.backup.groups import find_tree, inspect_containers, is_writer, plan_index
from sampan.backup.model import DUMP_LABEL, BackupIndex, Json, SavedGroup, SavedTree, get_label
from sampan.backup.restic import Restic, Watch
from sampan.backup.session import INDEX, BackupSession, select_backups, send
from sampan.client.errors import EngineError
from sampan.errors import InvalidArgument, Unavailable
from sampan.lib.go.goduration import parse_duration_ns
from sampan.lib.units import human_size
from sampan.store.trees.tree_copy import TreeCopy
from sampan.takeover.bodies import name_container
from sampan.takeover.images import save_image
from sampan.takeover.inventory import ImageItem
from sampan.volumes.folders import can_clone, sign_tree

_UNUSED_PARTS = 50  # that may gather between two restore tests
_CHANGE = attrgetter("st_ino", "st_ctime_ns", "st_size")
_PERIODS = ("last", "hourly", "daily", "weekly", "monthly", "yearly")


def parse_keep(text: str) -> list[str]:
    """Turn `daily=7,weekly=4` into restic's options. Raises InvalidArgument."""
    rules = [rule.strip().partition("=")[::2] for rule in text.split(",")]
    if not all(name in _PERIODS and count.isdecimal() and int(count) for name, count in rules):
        hint = f"give counts for {', '.join(_PERIODS)}, such as daily=7,weekly=4"
        raise InvalidArgument(f'invalid retention rule "{text}"', hint=hint)
    return [f"--keep-{name}={count}" for name, count in rules]


class BackupWriter:
    """One backup; `snapshots` are those that the repository has before it."""

    def __init__(self, session: BackupSession, snapshots: list[Json]) -> None:
        self._session, self._client, self._restic = session, session.client, session.restic
        self._own = _select_own(self._restic, snapshots)
        committed = _list_parts(select_backups(self._own))
        self._earlier = [one for one in self._own if one["short_id"] in committed]
        self._size_bytes = 0
        self.saved: list[str] = []

    def save(self) -> str:
        """Make the backup and return its id."""
        self._restic.unlock()
        containers = inspect_containers(self._client)
        index = plan_index(self._client, containers)
        saved = [one for group in index.groups for one in group.containers]
        for container in saved:
            self._save_dump(index, container)
            self._save_image(index, container)
        trees = [tree for group in index.groups for tree in group.trees]
        parts = {self._save_files(index.groups, containers)} if trees else set()
        left = [tree for group in index.groups for tree in group.trees]
        removed = {tree.volume for tree in trees} - {tree.volume for tree in left}
        index.volumes = [one for one in index.volumes if one["Name"] not in removed]
        self.saved = [one.volume or os.path.realpath(one.path) for one in left]
        self._warn_of_unsaved(saved, left)
        parts |= {*index.images.values(), *index.dumps.values(), *(one.snapshot for one in left)}
        facts = {
            "sampan": "index",
            "parts": "+".join(sorted(parts)),
            "volumes": len(index.volumes),
            "containers": len(saved),
            "size": self._size_bytes,
            "problems": len(self._session.problems),
        }
        tags = [f"{name}={value}" for name, value in facts.items()]
        name = self._restic.save_stream(INDEX, [msgspec.json.encode(index)], tags)
        self._session.say(
            f"Backup {name}: {len(index.volumes)} volumes, {len(saved)} containers, "
            f"{human_size(self._size_bytes)} of files"
        )
        self._forget()
        return name

    def _warn_of_unsaved(self, containers: list[Json], trees: list[SavedTree]) -> None:
        for container in containers:
            for mount in container["Mounts"]:
                has_data = mount.get("RW") and mount["Type"] in {"bind", "volume"}
                tree = find_tree(mount, trees)
                real = Path(os.path.realpath(mount.get("Source", "")))  # a link may lead out
                if has_data and not (tree and real.is_relative_to(os.path.realpath(tree.path))):
                    what = mount.get("Name") or mount["Source"]
                    send(warning=f"Not saved: {what}, mounted by {name_container(container)}")

    def _save_dump(self, index: BackupIndex, container: Json) -> None:
        label, name = get_label(container, DUMP_LABEL), name_container(container)
        if label and container["State"]["Status"] == "running":
            self._session.say(f"Dumping {name}")
            try:
                dump = read_dump(self._client, container["Id"], label)
                index.dumps[name] = self._restic.save_stream(f"{name}.dump", dump, ["sampan=dump"])
            except (DumpFailed, EngineError) as error:
                self._session.problems.append(f"container {name}: {error.message}")

    def _save_image(self, index: BackupIndex, container: Json) -> None:
        """Save the container's image, unless an earlier backup has it."""
        image = container["Image"]
        if image in index.images:
            return
        known = [one["short_id"] for one in self._earlier if one["facts"].get("image") == image]
        try:
            index.tags[image] = self._client.get(f"/images/{image}/json").get("RepoTags") or []
            if not known:
                self._session.say(f"Saving image {container['Config']['Image']}")
                archive = save_image(self._client, ImageItem(image, [], 0), lambda _: None)
                tags = ["sampan=image", f"image={image}"]
                known = [self._restic.save_stream("image.tar", archive, tags)]
            index.images[image] = known[-1]
        except EngineError as error:
            self._session.problems.append(f"image of {name_container(container)}: {error.detail}")

    def _save_files(self, groups: list[SavedGroup], before: list[Json]) -> str:
        """Save all trees and note their snapshots; return the snapshot of the first reading."""
        groups = [group for group in groups if group.trees]
        cloned = [group for group in groups if self._clone(group, before)]
        self._session.say("Saving files")
        parents = [one["id"] for one in self._earlier if one["facts"]["sampan"] == "files"]
        options = [f"--parent={one}" for one in parents[-1:]]
        options += ["--ignore-inode"] if cloned else []  # clones have new ones each time
        trees = [tree for group in groups for tree in group.trees]
        signs = {
            one.name: _sign(one)
            for one in groups
            if one not in cloned and _has_writers(one, before)
        }
        summary, complaints = self._read(trees, "files", options)
        first, self._size_bytes = summary["snapshot_id"][:8], summary["total_bytes_processed"]
        for group in groups:
            unread = complaints
            _drop_removed(group)
            if group not in cloned and self._was_written(group, before):
                with self._pause(group) as watch:
                    now = _sign(group)
                    if None in now or now != signs.get(group.name):
                        options = [f"--parent={first}"]
                        summary, unread = self._read(group.trees, "moment", options, watch)
                        for tree in group.trees:
                            tree.snapshot = summary["snapshot_id"][:8]
                _drop_removed(group)
            for tree in group.trees:
                tree.snapshot = tree.snapshot or first
                if lines := [line for line in unread.splitlines() if tree.stored in line]:
                    self._session.problems.append(f"{group.name}: not all was read: {lines[0]}")
        return str(first)

    def _read(
        self, trees: list[SavedTree], part: str, options: list[str], watch: Watch | None = None
    ) -> tuple[Json, str]:
        repository = self._session.settings.repository
        if repository.startswith("/"):  # it may be in a project's folder
            options = [*options, f"--exclude={os.path.realpath(repository)}"]
        return self._restic.save_paths([tree.stored for tree in trees], part, options, watch)

    def _was_written(self, group: SavedGroup, before: list[Json]) -> bool:
        """Return whether a container that may write to the group's trees has run since `before`."""
        idle = {
            one["Id"]: one["State"]["StartedAt"] for one in before if not one["State"]["Running"]
        }
        return any(
            idle.get(one["Id"]) != one["State"]["StartedAt"]
            for one in (*before, *self._list_writers(group))
            if is_writer(one, group.trees)
        )

    def _list_writers(self, group: SavedGroup) -> list[Json]:
        listed = self._client.get("/containers/json", [("all", "1")])
        paths = [f"/containers/{one['Id']}/json" for one in listed if is_writer(one, group.trees)]
        return [found for path in paths if (found := self._client.find(path))]

    def _clone(self, group: SavedGroup, containers: list[Json]) -> bool:
        """Replace the trees that are written to by clones; return whether that was possible."""
        written = [one for one in group.trees if any(is_writer(each, [one]) for each in containers)]
        if not written or not all(can_clone(one.stored, self._session.work) for one in written):
            return False
        with self._pause(group) as watch:
            for tree in (one for one in written if os.path.lexists(one.stored)):
                clone = self._session.work / hashlib.sha256(tree.path.encode()).hexdigest()[:16]
                clone.mkdir()
                TreeCopy(Path(tree.stored), clone, lambda _: watch()).run()
                tree.stored = os.path.realpath(clone)
        return True

    @contextmanager
    def _pause(self, group: SavedGroup) -> Iterator[Watch]:
        """Keep the group's writers paused, and yield a function that raises when the time is up.

        The daemon holds the pause for as long as the request is open, so it ends with this process.
        """
        limit, began = self._session.settings.max_pause, time.monotonic()
        running = [one for one in self._list_writers(group) if one["State"]["Running"]]

        def watch() -> None:
            if time.monotonic() - began > parse_duration_ns(limit) / 1e9:
                hint = "allow more with --max-pause"
                raise Unavailable(f"{group.name} wasn't saved within {limit}", hint=hint)

        query = [("id", one["Id"]) for one in running]
        with closing(self._client.call("POST", "/backups/pause", query=query)):
            paused = [one["Id"] for one in self._list_writers(group) if one["State"]["Paused"]]
            touch_mapped_files(running, group.trees)
            yield watch
            touch_mapped_files(running, group.trees)
            now = {one["Id"]: one["State"]["Status"] for one in self._list_writers(group)}
            if "running" in now.values() or any(now.get(one) != "paused" for one in paused):
                self._session.problems.append(f"{group.name} didn't stay paused while it was saved")
        self._client.post("/backups/pause")  # waits for the end of the pause before it
        if running:
            self._session.say(f"Paused {group.name} for {time.monotonic() - began:.1f} s")

    def _forget(self) -> None:
        """Forget this engine's expired backups and, if there are many, the unused snapshots."""
        if self._session.problems:  # an incomplete backup replaces none
            return
        rules = parse_keep(self._session.settings.keep)
        last = [int(one.partition("=")[2]) for one in rules if one.startswith("--keep-last=")]
        if len(select_backups(self._own)) >= (last or [1])[-1]:
            which = ["--host", self._restic.host, "--tag", "sampan=index", "--group-by", "host"]
            self._restic.run("forget", *which, *rules)
        if len(_list_unused(self._own)) >= _UNUSED_PARTS:
            forget_unused(self._restic)


def forget_unused(restic: Restic) -> None:
    """Forget this engine's snapshots that no backup needs."""
    if unused := _list_unused(_select_own(restic, restic.list_snapshots())):
        restic.run("forget", *unused)


def _select_own(restic: Restic, snapshots: list[Json]) -> list[Json]:
    return [one for one in snapshots if one["hostname"] == restic.host and "sampan" in one["facts"]]


def _list_unused(own: list[Json]) -> list[str]:
    used = _list_parts(select_backups(own))
    parts = [one for one in own if one["facts"]["sampan"] != "index"]
    return [one["id"] for one in parts if one["short_id"] not in used]


def _has_writers(group: SavedGroup, containers: list[Json]) -> bool:
    return any(one["State"]["Running"] and is_writer(one, group.trees) for one in containers)


def _sign(group: SavedGroup) -> list[int | None]:
    return [sign_tree(tree.stored, _CHANGE) for tree in group.trees]


def _drop_removed(group: SavedGroup) -> None:
    """Leave out the trees that were removed during the backup: restic skips them."""
    group.trees = [tree for tree in group.trees if os.path.lexists(tree.stored)]


def _list_parts(backups: list[Json]) -> set[str]:
    return {part for one in backups for part in one["facts"]["parts"].split("+")}


def touch_mapped_files(containers: Sequence[Json], trees: Sequence[SavedTree]) -> None:
    """Set the time of the files that the containers write through memory maps.

    The kernel does so only for a page's first change, so restic would take them for unchanged.
    """
    paths = filter(Path.exists, (Path(tree.path) for tree in trees))
    spaces, devices = set(), {path.stat().st_dev for path in paths}
    for container in containers:
        with suppress(OSError):  # it has ended
            spaces.add(Path(f"/proc/{container['State']['Pid']}/ns/mnt").readlink())
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if (process / "ns/mnt").readlink() not in spaces:
                continue
            for line in (process / "maps").read_text(errors="replace").splitlines():
                span, access = line.split()[:2]
                file = process / "map_files" / "-".join(one.lstrip("0") for one in span.split("-"))
                if access[1::2] == "ws" and file.stat().st_dev in devices:
                    os.utime(file)
