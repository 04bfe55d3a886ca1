"""Make a backup: dumps, files, images, the index; then remove what the retention rules let go.

All files are first read while the containers run. A group's trees that changed meanwhile are read
again with their writers paused, which takes only the changed files. Where the file system has
reflinks, the trees are cloned instead, and the group runs again while restic reads the clones. The
definitions of a group's containers are taken in the same pause, so an update can't come between.

Each call of restic takes half a second and more, to derive the key: none is made in vain.
"""

import hashlib
import os
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import msgspec
from msgspec.structs import replace

from sampan.backup import retention
from sampan.backup.dumps import read_dump
from sampan.backup.groups import plan_index, warn_of_gaps
from sampan.backup.model import SavedGroup, SavedTree
from sampan.backup.output import send
from sampan.backup.parents import hold_folder
from sampan.backup.pausing import pause_writers
from sampan.backup.restic import ResticSnapshot, Watch
from sampan.backup.scanning import rescan
from sampan.backup.session import INDEX, BackupSession, explain, locate_data
from sampan.engine.backups.model import JobOutcome
from sampan.engine.backups.sources import list_sources
from sampan.errors import SampanError
from sampan.lib.labels import BACKUP, BACKUP_DUMP, read_labels
from sampan.lib.units import human_size
from sampan.linux.mounts import list_mounts_below
from sampan.store.trees.tree_copy import TreeCopy
from sampan.volumes.folders import can_clone, remove_folder


class BackupWriter:
    """One backup; `snapshots` are those that the repository has before it."""

    def __init__(self, session: BackupSession, snapshots: list[ResticSnapshot]) -> None:
        self._session, self._restic, self._steps = session, session.restic, session.steps
        self._own = self._select_own(snapshots)
        committed = retention.list_parts(retention.select_backups(self._own))
        self._earlier = [one for one in self._own if one.short_id in committed]
        self._definitions, engine = session.export(), locate_data(session.client)
        self._containers = {
            one.Name: one
            for one in self._definitions.Containers
            if read_labels(one.Request.Labels).get(BACKUP) != "false"
        }
        self._sources = list_sources(engine, session.settings)
        self._index = plan_index(engine, self._sources)
        warn_of_gaps(session.client, engine, self._sources, self._index.trees)
        mounts = (mount for user in engine.users for mount in user.mounts if mount.RW)
        self._written = {tree.path for one in mounts if (tree := self._index.find_tree(one.Source))}
        self._paused: set[str] = set()  # the groups whose definitions are of their files' moment
        self._parts: set[str] = set()  # the snapshots of files

    def _select_own(self, snapshots: list[ResticSnapshot]) -> list[ResticSnapshot]:
        host = self._restic.host
        return [one for one in snapshots if one.hostname == host and "sampan" in one.facts]

    def save(self) -> JobOutcome:
        """Make the backup, and return its outcome without the errors."""
        session, index = self._session, self._index
        labels = {name: read_labels(one.Request.Labels) for name, one in self._containers.items()}
        dumps = {name: one[BACKUP_DUMP] for name, one in labels.items() if one.get(BACKUP_DUMP)}
        dumps = {name: label for name, label in dumps.items() if self._containers[name].Running}
        known = {one.facts.get("image", ""): one.short_id for one in self._earlier}
        self._steps.total = len(dumps) + 2 + len(self._list_images().keys() - known.keys())
        self._restic.unlock()
        for name, label in dumps.items():
            with session.attempt(f"the dump of {name}"):
                self._save_dump(name, label)
        self._save_files()
        for image, name in self._list_images().items():
            with session.attempt(f"image {name}"):
                index.images[image] = known.get(image) or self._save_image(image, name)
                index.tags[image] = found.RepoTags if (found := session.find_image(image)) else []
        outcome = self._check()
        outcome = replace(outcome, backup=self._commit(), is_complete=not session.problems)
        with session.attempt("removing old backups"):
            self._forget()
        return outcome

    def _save_dump(self, name: str, label: str) -> None:
        self._steps.begin(f"Dumping {name}")
        session = self._session
        session.client.post("/backups/updated", [("container", name)])
        if (status := session.read_state(name).Status) != "running":
            send(warning=f"Warning: {name} is {status}, so only its files are saved")
            return
        dump = read_dump(session.client, name, label, session.work, session.settings.max_dump)
        saved = self._restic.save_stream(f"{name}.dump", self._steps.count(dump), ["sampan=dump"])
        self._index.dumps[name], self._index.dump_sizes[name] = saved.snapshot, saved.size_bytes
        if not saved.size_bytes:
            session.problems[f"the dump of {name}"] = "it is empty"

    def _list_images(self) -> dict[str, str]:
        """Return the names of the images that containers and jobs need, by id."""
        named = [job.request.Image for job in self._definitions.Jobs if job.request.Image]
        found = {name: one.Id for name in named if (one := self._session.find_image(name))}
        self._index.job_images, images = found, {image: name for name, image in found.items()}
        for container in self._containers.values():
            images |= {one.ImageId: one.Source for one in container.Mounts if one.ImageId}
            images[container.ImageId] = container.Request.Image
        return images

    def _save_image(self, image: str, name: str) -> str:
        self._steps.begin(f"Saving image {name}")
        size_bytes = found.Size if (found := self._session.find_image(image)) else 0
        archive = self._session.client.call("GET", "/images/get", query=[("names", image)])
        chunks, tags = self._steps.count(archive.chunks(), size_bytes), [f"image={image}"]
        return self._restic.save_stream("image.tar", chunks, ["sampan=image", *tags]).snapshot

    def _save_files(self) -> None:
        """Save all trees, and note their snapshots, sizes and flaws."""
        index = self._index
        size = human_size(sum(tree.size_bytes for tree in index.trees))
        self._steps.begin(f"Saving {size} of files")
        cloned = [tree for group in index.groups for tree in self._clone(group)]
        parents = [one.id for one in self._earlier if one.facts["sampan"] == "files"]
        options = ["--tag=sampan=files", *(f"--parent={one}" for one in parents[-1:])]
        options += ["--ignore-inode"] if cloned else []  # clones have new ones each time
        doubted = self._read(index.trees, options)
        options = ["--tag=sampan=moment", *(f"--parent={one}" for one in self._parts)]
        for group in index.groups:
            written = [one for one in group.trees if one.path in self._written]
            written = [one for one in written if one not in cloned]
            others = [one for one in group.trees if one not in written]
            if trees := written + [one for one in others if rescan(one) or one in doubted]:
                try:
                    with self._pause(group) as watch:
                        self._read_again(trees, doubted + others, options, watch)
                except (SampanError, OSError) as error:
                    for tree in trees:
                        tree.flaw = explain(error)
            group.trees = [tree for tree in group.trees if tree.entries and tree.snapshot]

    def _read_again(
        self, trees: list[SavedTree], due: list[SavedTree], options: list[str], watch: Watch
    ) -> None:
        """Read the trees that have changed or are `due`, while nobody writes to them."""
        changed = [tree for tree in trees if rescan(tree, watch) or tree in due]
        for tree in self._read(changed, options, watch):
            saved = tree.entries
            if not rescan(tree, watch):  # else a process of the host writes to it
                tree.flaw = f"restic has saved {saved} of its {tree.entries} files and folders"
            tree.entries = saved

    def _read(
        self, trees: list[SavedTree], options: list[str], watch: Watch = lambda: None
    ) -> list[SavedTree]:
        """Make a snapshot of the trees, and return those of which restic counts other entries than
        the last scan did, although it tells no error.
        """
        trees = [tree for tree in trees if tree.entries and os.path.lexists(tree.stored)]
        if not trees:
            return []
        excluded = [path for tree in trees for path in tree.list_excluded(tree.stored)]
        show = partial(self._steps.show, total_bytes=sum(tree.size_bytes for tree in trees))
        paths, doubted = [tree.stored for tree in trees], []
        reading = self._restic.save_paths(paths, excluded, options, watch, show)
        self._parts.add(reading.snapshot)
        for tree in trees:
            tree.snapshot, tree.flaw = reading.snapshot, reading.errors.get(tree.stored, "")
            if reading.entries[tree.stored] != tree.entries and not tree.flaw:
                doubted.append(tree)
                tree.entries = reading.entries[tree.stored]
        return doubted

    def _clone(self, group: SavedGroup) -> list[SavedTree]:
        """Replace all trees that are written to by clones, if that is possible; return them."""
        work = self._session.work
        written = [one for one in group.trees if one.path in self._written]
        if not written or not all(_can_clone(tree, work) for tree in written):
            return []
        clones = [work / _hash(tree.path) for tree in written]
        try:
            with self._pause(group) as watch:
                for tree, clone in zip(written, clones, strict=True):
                    clone.mkdir()
                    with hold_folder(Path(tree.path)) as held:
                        TreeCopy(held, clone, lambda _: watch()).run()
        except (SampanError, OSError) as error:
            send(warning=f"Warning: {group.name} is read without a clone: {explain(error)}")
            for clone in clones:
                remove_folder(clone)
            return []
        for tree, clone in zip(written, clones, strict=True):
            tree.stored = os.path.realpath(clone)
            rescan(tree)
        return written

    @contextmanager
    def _pause(self, group: SavedGroup) -> Iterator[Watch]:
        """Pause the group's writers; in its first pause, take its containers' definitions anew."""
        names = [name for name in group.members if name in self._containers]
        with pause_writers(self._session, self._index, group) as watch:
            is_due = names and group.name not in self._paused
            found = self._session.export(names).Containers if is_due else None
            yield watch
        self._paused.add(group.name)
        if found is not None:
            others = {name: one for name, one in self._containers.items() if name not in names}
            self._containers = others | {one.Name: one for one in found}

    def _check(self) -> JobOutcome:
        """Compare the saved trees with the engine's data, and note what is lacking as problems."""
        index, problems = self._index, self._session.problems
        problems |= {tree.title: tree.flaw for tree in index.trees if tree.flaw}
        planned = {one.name: one.lack for one in self._sources if not one.left_out}
        mounted = {mount.Source for one in self._containers.values() for mount in one.Mounts}
        engine, saved, unsaved = locate_data(self._session.client), [], {}
        for source in list_sources(engine, self._session.settings):
            tree = index.find_tree(source.path)
            if source.left_out or not (source.name in planned or source.names & mounted):
                continue
            if source.lack or not tree:
                why = source.lack or planned.get(source.name) or "it appeared during the backup"
                unsaved[source.name] = problems[source.title] = why
            elif tree.flaw:
                unsaved[source.name] = tree.flaw
            else:
                saved.append(source.name)
        present = {one.Name for one in engine.volumes} | {tree.volume for tree in index.trees}
        networks = [*self._definitions.Networks, *self._session.export().Networks]
        index.definitions = replace(
            self._definitions,
            Networks=list({one.Name: one for one in networks}.values()),  # updates may add some
            Volumes=[one for one in self._definitions.Volumes if one.Name in present],
            Containers=list(self._containers.values()),
        )
        return JobOutcome(saved=saved, unsaved=unsaved)

    def _commit(self) -> str:
        """Save the index, and return the backup's id."""
        index, problems = self._index, self._session.problems
        index.problems = problems
        index.settings = replace(self._session.settings, repository="", key="", environment={})
        serials = (int(one.facts.get("serial", 0)) for one in self._own)
        facts = {
            "sampan": "index",
            "serial": max(serials, default=0) + 1,
            "parts": "+".join({*self._parts, *index.images.values(), *index.dumps.values()}),
            "volumes": sum(bool(tree.volume) for tree in index.trees),
            "containers": len(self._containers),
            "size": (size_bytes := sum(tree.size_bytes for tree in index.trees)),
            "problems": len(problems),
            "lacks": "+".join(_hash(subject)[:8] for subject in problems),
        }
        tags = [f"{name}={value}" for name, value in facts.items()]
        name = self._restic.save_stream(INDEX, [msgspec.json.encode(index)], tags).snapshot
        send(
            text=f"Backup {name}{' (incomplete)' if problems else ''}: {facts['volumes']} volumes, "
            f"{facts['containers']} containers, {human_size(size_bytes)} of files"
        )
        return name

    def _forget(self) -> None:
        """Remove this engine's expired backups and unused snapshots, and free their space."""
        self._steps.begin("Removing expired backups")
        own = self._select_own(self._restic.list_snapshots())
        if expired := retention.list_expired(own, self._session.settings.keep):
            self._restic.unlock()
            self._restic.run("forget", "--prune", *(one.id for one in expired))


def _can_clone(tree: SavedTree, work: Path) -> bool:
    is_plain = not tree.excluded and not set(list_mounts_below(Path(tree.path))) - {tree.path}
    try:
        with hold_folder(Path(tree.path)) as held:
            return is_plain and can_clone(held, work)
    except OSError:  # it is a file, or no longer what it was
        return False


def _hash(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:16]
