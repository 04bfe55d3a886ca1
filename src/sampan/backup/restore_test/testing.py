"""Test a backup: restore and start each start group in turn, under temporary names.

A container `works` with evidence, runs but is `not verified`, is `not tested`, or has failed. A
start group that doesn't fit on disk or in memory is tested one backup group at a time.
"""

from pathlib import Path

from sampan.backup.model import BackupIndex, SavedGroup, SavedTree
from sampan.backup.output import send
from sampan.backup.restore_test import copies
from sampan.backup.restore_test.evidence import CopyEvidence
from sampan.backup.restore_test.start_groups import (
    CopyFailure,
    find_excuses,
    join_circles,
    name_service_of,
)
from sampan.backup.restore_test.starting import CopyStarter, NoMemoryForCopies, check_memory
from sampan.backup.scanning import scan_tree
from sampan.backup.session import BackupSession, explain, locate_data
from sampan.backup.staging import NoRoomForFiles, fetch_trees
from sampan.engine.backups.sources import list_mounted
from sampan.engine.definitions.model import ContainerDefinition, EngineDefinitions
from sampan.engine.definitions.order import order_to_create, order_to_start
from sampan.errors import DataLoss, SampanError
from sampan.lib.labels import BACKUP_TEST, TRASH, read_labels


class RestoreTrial:
    """One restore test. Failures are recorded as session problems.

    `untested` names what couldn't be tested, and `unverified` the containers that ran without
    evidence that they work.
    """

    def __init__(self, session: BackupSession, index: BackupIndex) -> None:
        self._session = session
        self._index = index
        self.untested: list[str] = []
        self.unverified: list[str] = []
        self.verified_services: set[str] = set()

    def run(self) -> None:
        """Restore and start every start group, read the dumps, and run `restic check`."""
        session = self._session
        index = self._index
        session.problems.update(
            {f"it is missing {name}": why for name, why in index.problems.items()}
        )
        circles = join_circles(index)
        session.steps.total = len(circles) + 1
        for circle in circles:
            self._try_circle(circle, self._list_running(circle))
        for name in index.swarm_services:
            self._note_untested(f"service {name}", "only the swarm can start its tasks")
        session.steps.begin("Checking the dumps and the repository")
        for name, snapshot in index.dumps.items():
            with session.attempt(f"the dump of {name}"):
                chunks = session.steps.count(session.restic.read_file(snapshot, f"{name}.dump"))
                size_bytes = sum(map(len, chunks))
                if not size_bytes or size_bytes != index.dump_sizes.get(name, size_bytes):
                    raise DataLoss(f"it has {size_bytes} bytes")
        session.restic.unlock()
        session.restic.run("check", "--read-data-subset=5%")

    def _list_running(self, groups: list[SavedGroup]) -> list[ContainerDefinition]:
        names = {name for group in groups for name in group.members}
        members = [old for old in self._index.definitions.Containers if old.Name in names]
        return [old for old in order_to_start(members) if old.Running]

    def _try_circle(self, groups: list[SavedGroup], neighbours: list[ContainerDefinition]) -> None:
        """Test groups together, or one by one if disk or memory is short; then clean up.

        `neighbours` are the running containers of the whole start group.
        """
        session = self._session
        title = ", ".join(group.name for group in groups if group.trees)
        session.steps.begin(f"Restoring {title}")
        shortage = ""
        with session.attempt(title):
            try:
                self._try_together(groups, neighbours)
            except (NoRoomForFiles, NoMemoryForCopies) as error:
                shortage = error.message
        copies.clean(session.client, session.work)
        session.work.mkdir()
        if shortage and len(groups) == 1:
            self._note_untested(title, shortage)
        elif shortage:
            send(text=f"They are tested one by one: {shortage}")
            filled = [group for group in groups if group.trees]
            session.steps.total += len(filled)
            for group in filled:
                self._try_circle([group], neighbours)

    def _note_untested(self, title: str, reason: str) -> None:
        send(text=f"{title[0].upper()}{title[1:]}: not tested: {reason}")
        self.untested.append(title)

    def _try_together(
        self, groups: list[SavedGroup], neighbours: list[ContainerDefinition]
    ) -> None:
        """Restore the groups' files, start copies of their containers, and report the results.

        Raises NoRoomForFiles, NoMemoryForCopies and DataLoss.
        """
        session = self._session
        index = self._index
        running = self._list_running(groups)
        obstacles = {old.Name: copies.explain_untestable(old, index) for old in running}
        started = [old for old in running if not obstacles[old.Name]]
        if not any(map(self._has_data, started)):
            started = []
        if len(groups) > 1:  # a single group's files are verified even if memory is short
            check_memory(session.client, started)
        mounted = [index.find_tree(mount.Source) for old in started for mount in old.Mounts]
        own = [tree for group in groups for tree in group.trees]
        trees = list(dict.fromkeys(filter(None, own + mounted)))
        with session.keeping(copies.name_copy(tree.volume) for tree in trees if tree.volume):
            sources = self._restore_files(trees)
            check_memory(session.client, started)
            failures = self._create(started, sources)
        created = [old for old in started if old.Name not in failures]
        absent = [old for old in neighbours if old not in started]
        evidence, start_failures = CopyStarter(session, created, absent, index.dump_sizes).run()
        failures |= start_failures
        containers = {old.Name: old for old in neighbours}
        excuses = find_excuses(containers, failures, [old.Name for old in absent])
        for old in running:
            if old.Name in evidence:
                self._report_evidence(old, evidence[old.Name])
            elif old in started or obstacles[old.Name]:
                reason = obstacles[old.Name] or excuses.get(old.Name, "")
                self._report(old, failures.get(old.Name), reason)

    def _has_data(self, old: ContainerDefinition) -> bool:
        written = [mount.Source for mount in old.Mounts if mount.RW]
        return any(map(self._index.find_tree, written))

    def _restore_files(self, trees: list[SavedTree]) -> dict[str, str]:
        """Restore the trees; map each tree's path to its temporary volume or path.

        Raises DataLoss if the number of restored entries differs from the index.
        """
        session = self._session
        wanted = [(tree, session.work if tree.volume else Path(tree.path)) for tree in trees]
        engine = locate_data(session.client)
        places = fetch_trees(session, wanted, list_mounted(engine, engine.users))
        for tree, place in zip(trees, places, strict=True):
            count = scan_tree(str(place)).entries
            if tree.entries and count != tree.entries:
                raise DataLoss(
                    f"{count} of the {tree.entries} files and directories of {tree.title} were "
                    "restored"
                )
        sources = {}
        for tree, place in zip(trees, places, strict=True):
            sources[tree.path] = str(place)
            if tree.volume:
                sources[tree.path] = copies.name_copy(tree.volume)
                volume = {"Name": sources[tree.path], "Labels": copies.TRIAL_LABELS}
                place.rename(session.client.post("/volumes/create", body=volume)["Mountpoint"])
        return sources

    def _create(
        self, containers: list[ContainerDefinition], sources: dict[str, str]
    ) -> dict[str, CopyFailure]:
        """Create the copies and their networks; return the failures by the originals' names."""
        session = self._session
        names = {old.Name for old in containers}
        networks: set[str] = set()
        failures = {}
        for old in order_to_create(containers):
            try:
                copy = copies.define_copy(old, self._index, sources, names)
                for name in (copy.Request.NetworkingConfig.EndpointsConfig or {}).keys() - networks:
                    network = copies.define_network(name, self._index)
                    session.create(EngineDefinitions(Networks=[network]))
                    networks.add(name)
                for image in [old.ImageId, *(mount.ImageId for mount in old.Mounts)]:
                    session.ensure_image(self._index, image)
                session.create(EngineDefinitions(Containers=[copy]))
            except SampanError as error:
                failures[old.Name] = CopyFailure(explain(error))
        return failures

    def _report_evidence(self, old: ContainerDefinition, evidence: CopyEvidence) -> None:
        if evidence.is_verified:
            send(text=f"Container {old.Name}: works ({evidence.detail})")
            self.verified_services.add(name_service_of(old))
        else:
            send(text=f"Container {old.Name}: not verified: it {evidence.detail}")
            self.unverified.append(old.Name)

    def _report(self, old: ContainerDefinition, failure: CopyFailure | None, excuse: str) -> None:
        """Report a copy that failed or wasn't started.

        Records a session problem if the copy failed, has data or a dump, and has no
        `untested_reason`.
        """
        title = f"container {old.Name}"
        counts = self._has_data(old) or old.Name in self._index.dumps
        if excuse and counts:
            self._note_untested(title, f"{excuse} ({failure.reason})" if failure else excuse)
        elif excuse or (failure and not counts):
            reason = excuse or f"it has no data, and {failure.reason if failure else ''}"
            send(text=f"Container {old.Name}: not tested: {reason}")
        elif failure:
            send(text=f"Container {old.Name}: {failure.reason}")
        if not failure:
            return
        for line in failure.lines:
            send(text=f"    {line}")
        if counts and not excuse:
            # Results are stored and sent, so omit the log if the label forbids retaining the
            # container's data.
            is_private = read_labels(old.Request.Labels).get(TRASH) == "false"
            last = "" if is_private else " | ".join(failure.lines[-3:])
            self._session.problems[title] = (
                f"{failure.reason}{f': {last}' if last else ''} (if it can't start as a copy, give "
                f"it the label {BACKUP_TEST}=false)"
            )
