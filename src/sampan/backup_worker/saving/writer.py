"""Make a backup (dumps, files, images, then the index) and apply the retention policy.

A group's container definitions are exported during the pause for its files (reading.py), so no
update can come between the two. Each restic call takes at least half a second to derive the key, so
unnecessary calls are avoided.
"""

from collections.abc import Collection, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from datetime import datetime

from msgspec.structs import replace

from sampan.backup_worker import retention
from sampan.backup_worker.dumps import PlannedDump, plan_ephemeral_dumps, read_dump
from sampan.backup_worker.groups import plan_index, warn_about_omissions
from sampan.backup_worker.model import SavedGroup, check_format, choose_format, encode_index
from sampan.backup_worker.output import send
from sampan.backup_worker.restic import ResticSnapshot
from sampan.backup_worker.saving.changes import FirstScan
from sampan.backup_worker.saving.losses import SourceHistory
from sampan.backup_worker.saving.pausing import WriterPause, pause_writers
from sampan.backup_worker.saving.reading import TreeReader, hash_text
from sampan.backup_worker.server import list_task_images, renew_swarm_snapshot
from sampan.backup_worker.session import INDEX_FILE, BackupSession, fetch_engine_data
from sampan.backup_worker.sqlite_logs import list_unmounted_logs
from sampan.engine.backups.model import JobOutcome
from sampan.engine.backups.sources import (
    DataUser,
    EngineData,
    explain_dropped,
    explain_emptied,
    list_sources,
)
from sampan.lib.units import format_human_size
from sampan.wire.extensions.labels import BACKUP, BACKUP_DUMP, read_labels


class BackupWriter:
    """Makes one backup. `snapshots` are the repository's existing snapshots.

    `confirmed` names the sources that the command explicitly includes (losses.py).
    """

    def __init__(
        self,
        session: BackupSession,
        snapshots: Future[list[ResticSnapshot]],
        confirmed: Collection[str],
    ) -> None:
        """Plan the backup: renew the swarm snapshot, scan the files, and wait for `snapshots`.

        Warns about omissions. Raises Unsupported if this engine has a backup in a newer format.
        """
        self._session = session
        self._restic = session.restic
        self._steps = session.steps
        self._definitions = session.export_definitions()
        self._containers = {
            container.Name: container
            for container in self._definitions.Containers
            if read_labels(container.Request.Labels).get(BACKUP) != "false"
        }
        renew_swarm_snapshot(session.client)
        self._task_images = list_task_images(session.client)
        engine = fetch_engine_data(session.client)
        self._ephemeral_dumps = plan_ephemeral_dumps(engine.users)
        self._sources = list_sources(engine, session.settings)
        self._source_history = SourceHistory(session.work.parent, engine, self._sources, confirmed)
        first_scan = FirstScan()
        self._index = plan_index(engine, self._sources, first_scan.record_entry)
        self._engine_snapshots = [
            snapshot
            for snapshot in snapshots.result()
            if snapshot.hostname == self._restic.host and "sampan" in snapshot.tag_values
        ]
        backups = retention.select_backups(self._engine_snapshots)
        for backup in backups:  # retention could remove the parts that a newer format needs
            check_format(int(backup.tag_values.get("format", 0)), backup.short_id)
        committed = retention.list_parts(backups)
        self._committed_parts = [
            part for part in self._engine_snapshots if part.short_id in committed
        ]
        warn_about_omissions(session.client, engine, self._sources, self._index.trees)
        running = [user for user in engine.users if user.is_running]
        self._reader = TreeReader(
            session,
            first_scan,
            self._pause,
            written=self._find_written(engine.users),
            running=self._find_written(running),
        )
        self._paused: set[str] = set()  # groups whose definitions were exported during their pause

    def _find_written(self, users: list[DataUser]) -> set[str]:
        """Return the paths of the trees that the users can write to."""
        return {
            tree.path
            for tree in self._index.trees
            if any(user.writes_to(tree.path) for user in users)
        }

    def save(self) -> JobOutcome:
        """Make the backup, update the source history and apply retention.

        Images that an earlier backup has are reused. Partial failures go to the session's problems,
        and make the outcome incomplete if they precede the commit.
        """
        session = self._session
        index = self._index
        dumps = self._plan_dumps()
        # Reuse only the image snapshots that `restic rewrite` can't have changed.
        untouched = [part for part in self._committed_parts if not part.original]
        saved_images = {part.tag_values.get("image", ""): part.short_id for part in untouched}
        self._steps.total = len(dumps) + 1 + len(self._list_images().keys() - saved_images.keys())
        self._steps.total += session.settings.keep != retention.KEEP_ALL
        self._restic.unlock()
        for name, dump in dumps.items():
            with session.record_errors(f"the dump of {name}"):
                self._save_dump(name, dump.container, dump.label)
        self._save_files()
        for image, name in self._list_images().items():
            with session.record_errors(f"image {name}"):
                index.images[image] = saved_images.get(image) or self._save_image(image, name)
                index.tags[image] = (
                    image_info.RepoTags if (image_info := session.find_image(image)) else []
                )
        outcome = self._finalize()
        backup = self._commit(outcome)
        outcome = replace(outcome, backup=backup.short_id, is_complete=not session.problems)
        incomplete = [*outcome.unsaved, *outcome.emptied]
        self._source_history.store(index.trees, outcome.backup, incomplete, outcome.dropped)
        if session.settings.keep != retention.KEEP_ALL:
            with session.record_errors("removing old backups"):
                self._apply_retention(backup)
        return outcome

    def _plan_dumps(self) -> dict[str, PlannedDump]:
        """Return by name the dumps of the running containers and tasks that have a dump label."""
        dumps = dict(self._ephemeral_dumps)
        for name, container in self._containers.items():
            label = read_labels(container.Request.Labels).get(BACKUP_DUMP)
            if label and container.Running:
                dumps[name] = PlannedDump(name, label)
        return dumps

    def _save_dump(self, name: str, container: str, label: str) -> None:
        """Save a dump and add it to the index; only warn if the container isn't running.

        Begins a step, and first waits for an update of the container to finish. An empty dump is
        recorded as a session problem.
        """
        self._steps.begin(f"Dumping {name}")
        session = self._session
        session.client.post("/backups/updated", [("container", container)])
        if (status := session.read_state(container).Status) != "running":
            send(warning=f"Warning: {name} is {status}, so only its files are saved")
            return
        dump = read_dump(session.client, container, label, session.work, session.settings.max_dump)
        saved = self._restic.save_stream(f"{name}.dump", self._steps.count(dump), ["sampan=dump"])
        self._index.dumps[name] = saved.snapshot
        self._index.dump_sizes[name] = saved.size_bytes
        if not saved.size_bytes:
            session.problems[f"the dump of {name}"] = "it is empty"

    def _list_images(self) -> dict[str, str]:
        """Return the names of the images that containers, jobs and tasks need, by id.

        Also records the job and task images in the index.
        """
        job_image_names = [job.request.Image for job in self._definitions.Jobs if job.request.Image]
        image_ids = {
            name: image_info.Id
            for name in job_image_names
            if (image_info := self._session.find_image(name))
        }
        self._index.job_images = image_ids
        images = {image: name for name, image in image_ids.items()}
        self._index.task_images = list(self._task_images)
        images |= self._task_images
        for container in self._containers.values():
            for mount in container.Mounts:
                if mount.ImageId:
                    images[mount.ImageId] = f"at {mount.Destination} of {container.Name}"
            images[container.ImageId] = container.Request.Image
        return images

    def _save_image(self, image: str, name: str) -> str:
        """Begin a step, save the image's archive as a snapshot, and return the snapshot's ID."""
        self._steps.begin(f"Saving image {name}")
        size_bytes = image_info.Size if (image_info := self._session.find_image(image)) else 0
        archive = self._session.client.call("GET", "/images/get", query=[("names", image)])
        chunks = self._steps.count(archive.iter_chunks(), size_bytes)
        tags = [f"image={image}"]
        return self._restic.save_stream("image.tar", chunks, ["sampan=image", *tags]).snapshot

    def _save_files(self) -> None:
        """Save all trees, and record their snapshots, sizes and errors."""
        index = self._index
        size = format_human_size(sum(tree.size_bytes for tree in index.trees))
        self._steps.begin(f"Saving {size} of files")
        parents = [
            part.id for part in self._committed_parts if part.tag_values["sampan"] == "files"
        ]
        self._reader.save(index.groups, "".join(parents[-1:]))

    @contextmanager
    def _pause(self, group: SavedGroup) -> Iterator[WriterPause]:
        """Pause the group's writers; during its first pause, export its definitions again."""
        names = [name for name in group.members if name in self._containers]
        with pause_writers(self._session, group) as pause:
            needs_export = names and group.name not in self._paused
            exported = self._session.export_definitions(names).Containers if needs_export else None
            yield pause
        self._paused.add(group.name)
        if exported is not None:
            others = {
                name: container for name, container in self._containers.items() if name not in names
            }
            self._containers = others | {container.Name: container for container in exported}

    def _finalize(self) -> JobOutcome:
        """Record unsaved data as problems, finalize the index, and return the outcome.

        Incomplete trees, unmounted SQLite logs and unfinished restores are problems too. Warns
        about emptied sources, and about paths that no container uses any more.
        """
        index = self._index
        problems = self._session.problems
        lost = self._record_losses()
        problems |= {tree.title: tree.error for tree in index.trees if tree.error}
        planned = {source.name: source.error for source in self._sources if not source.skip_reason}
        mounted = {
            mount.Source for container in self._containers.values() for mount in container.Mounts
        }
        engine = fetch_engine_data(self._session.client)
        saved = []
        unsaved = {}
        self._record_unmounted_logs(engine)
        self._record_unfinished_restore()
        for source in list_sources(engine, self._session.settings):
            tree = index.find_tree(source.path)
            if source.name in lost and not tree:
                unsaved[source.name] = problems[source.title] = lost[source.name]
                continue
            if source.skip_reason or not (source.name in planned or source.names & mounted):
                continue
            if source.error or not tree:
                reason = source.error or planned.get(source.name) or "it appeared during the backup"
                unsaved[source.name] = problems[source.title] = reason
            elif tree.error:
                unsaved[source.name] = tree.error
            else:
                saved.append(source.name)
        volume_names = {volume.Name for volume in engine.volumes} | {
            tree.volume for tree in index.trees
        }
        networks = [*self._definitions.Networks, *self._session.export_definitions().Networks]
        index.definitions = replace(
            self._definitions,
            Networks=list(
                {network.Name: network for network in networks}.values()
            ),  # updates may add some
            Volumes=[volume for volume in self._definitions.Volumes if volume.Name in volume_names],
            Containers=list(self._containers.values()),
        )
        backups = {backup.short_id for backup in self._engine_snapshots}
        dropped = self._source_history.find_dropped(
            index.trees, backups, self._session.settings.exclude
        )
        for message in explain_dropped(dropped):
            send(warning=f"Warning: {message}")
        return JobOutcome(saved=saved, unsaved=unsaved, emptied=index.emptied, dropped=dropped)

    def _record_unfinished_restore(self) -> None:
        """Record a problem if a restore has yet to write data, or to start containers or jobs."""
        records = self._session.read_restores()
        reasons = [
            f"{record.title} {outstanding}"
            for record in records
            if (outstanding := record.describe_outstanding())
        ]
        if reasons:
            self._session.problems["the data of the restore"] = (
                f"{'; '.join(reasons)}: finish the restore, or give it up with "
                "`sampan restore --abort` and `sampan alerts dismiss restore`"
            )

    def _record_unmounted_logs(self, engine: EngineData) -> None:
        """Record SQLite's logs inside containers as problems; only warn if there is a dump."""
        reason = (
            "SQLite keeps its newest changes there, outside the mounted file: run `PRAGMA "
            "wal_checkpoint(TRUNCATE)` in the container, then mount its whole directory"
        )
        for user in engine.users:
            logs = []
            with self._session.record_errors(f"the search for SQLite's logs in {user.name}"):
                logs = list_unmounted_logs(user, self._index)
            for log in logs:
                title = f"{log} of {user.name}"
                if user.labels.get(BACKUP_DUMP):
                    send(warning=f"Warning: {title} isn't saved, so restore the dump. {reason}")
                else:
                    self._session.problems[title] = reason

    def _record_losses(self) -> dict[str, str]:
        """Record emptied and lost sources in the index; map each lost source to the reason.

        A lost source's tree gets an `error`, and each emptied source a warning.
        """
        index = self._index
        lost = self._source_history.find_lost(fetch_engine_data(self._session.client))
        for source in self._sources:
            if source.name in lost and (tree := index.find_tree(source.path)):
                tree.error = tree.error or lost[source.name]
        backups = {backup.short_id for backup in self._engine_snapshots}
        for name, backup in self._source_history.find_emptied(index.trees, backups).items():
            if name not in lost:
                index.emptied[name] = backup
                send(warning=f"Warning: {explain_emptied(name, backup)}")
        return lost

    def _commit(self, outcome: JobOutcome) -> ResticSnapshot:
        """Save the index, which commits the backup, and send a summary.

        First adds the problems and the settings, without repository, key and credentials, to the
        index. Returns the index's snapshot as restic would list it.
        """
        index = self._index
        problems = self._session.problems
        index.problems = problems
        index.version = choose_format(index.definitions)
        index.settings = replace(self._session.settings, repository="", key="", environment={})
        emptied = [f"emptied {name}" for name in [*outcome.emptied, *outcome.dropped]]
        serials = (int(snapshot.tag_values.get("serial", 0)) for snapshot in self._engine_snapshots)
        volumes = sum(bool(tree.volume) for tree in index.trees)
        size_bytes = sum(tree.size_bytes for tree in index.trees)
        parts = {*self._reader.snapshot_ids, *index.images.values(), *index.dumps.values()}
        # `restic backup` doesn't report a snapshot's tree.
        snapshots = self._restic.list_snapshots()
        tag_values = {
            "sampan": "index",
            "format": index.version,
            "serial": max(serials, default=0) + 1,
            "parts": "+".join(parts),
            "trees": "+".join(part.tree[:8] for part in snapshots if part.short_id in parts),
            "volumes": volumes,
            "containers": len(self._containers),
            "size": size_bytes,
            "problems": len(problems),
            "lacks": "+".join(hash_text(subject)[:8] for subject in [*problems, *emptied]),
        }
        tags = [f"{name}={value}" for name, value in tag_values.items()]
        created = datetime.now().astimezone().isoformat()
        name = self._restic.save_stream(INDEX_FILE, [encode_index(index)], tags).snapshot
        title = f"Backup {name} (incomplete)" if problems else f"Backup {name}"
        container_count = _format_count(len(self._containers), "container")
        counts = f"{_format_count(volumes, 'volume')}, {container_count}"
        send(text=f"{title}: {counts}, {format_human_size(size_bytes)} of files")
        return ResticSnapshot(name, name, created, self._restic.host, tags)

    def _apply_retention(self, new_backup: ResticSnapshot) -> None:
        """Remove this engine's expired backups and unused snapshots, and free their space.

        Begins a step. Retains the backups that unfinished restores use.
        """
        self._steps.begin("Removing expired backups")
        restoring = {record.backup for record in self._session.read_restores()}
        keep = self._session.settings.keep
        if expired := retention.list_expired(
            [*self._engine_snapshots, new_backup], keep, restoring
        ):
            self._restic.unlock()
            self._restic.run("forget", "--prune", *(snapshot.id for snapshot in expired))


def _format_count(number: int, noun: str) -> str:
    return f"{number} {noun}" if number == 1 else f"{number} {noun}s"
