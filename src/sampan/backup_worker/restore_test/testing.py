"""Test a backup: restore and start each start group in turn, under temporary names.

A container `works` with evidence, runs but is `not verified`, is `not tested`, or has failed. A
start group that doesn't fit on disk or in memory is tested one backup group at a time.
"""

from pathlib import Path

from sampan.backup_worker.model import BackupIndex, SavedGroup, SavedTree
from sampan.backup_worker.output import send
from sampan.backup_worker.restore_test import copies
from sampan.backup_worker.restore_test.evidence import CopyEvidence
from sampan.backup_worker.restore_test.start_groups import (
    CopyFailure,
    derive_service_key,
    find_inconclusive,
    plan_start_groups,
)
from sampan.backup_worker.restore_test.starting import CopyStarter, InsufficientMemory, check_memory
from sampan.backup_worker.scanning import scan_tree
from sampan.backup_worker.session import BackupSession, fetch_engine_data, format_error
from sampan.backup_worker.staging import InsufficientDiskSpace, fetch_trees
from sampan.engine.backups.sources import list_mounted
from sampan.engine.definitions.model import ContainerDefinition, EngineDefinitions
from sampan.engine.definitions.order import sort_for_create, sort_for_start
from sampan.errors import DataLoss, SampanError
from sampan.wire.extensions.labels import BACKUP_TEST, TRASH, read_labels


class RestoreTest:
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
        """Restore and start every start group, read the dumps, and check 5% of the repository.

        The backup's own problems and dumps of the wrong size become session problems. Swarm
        services are reported as untested. Raises ResticError if the repository check fails.
        """
        session = self._session
        index = self._index
        session.problems.update(
            {f"it is missing {name}": reason for name, reason in index.problems.items()}
        )
        start_groups = plan_start_groups(index)
        session.steps.total = len(start_groups) + 1
        for start_group in start_groups:
            self._test_start_group(start_group, self._list_running(start_group))
        for name in index.swarm_services:
            self._report_untested(f"service {name}", "only the swarm can start its tasks")
        session.steps.begin("Checking the dumps and the repository")
        for name, snapshot in index.dumps.items():
            with session.record_errors(f"the dump of {name}"):
                chunks = session.steps.count(session.restic.read_file(snapshot, f"{name}.dump"))
                size_bytes = sum(map(len, chunks))
                if not size_bytes or size_bytes != index.dump_sizes.get(name, size_bytes):
                    raise DataLoss(f"it has {size_bytes} bytes")
        session.restic.unlock()
        session.restic.run("check", "--read-data-subset=5%")

    def _list_running(self, groups: list[SavedGroup]) -> list[ContainerDefinition]:
        """Return the groups' containers that were running at backup time, in start order."""
        names = {name for group in groups for name in group.members}
        members = [
            original for original in self._index.definitions.Containers if original.Name in names
        ]
        return [original for original in sort_for_start(members) if original.Running]

    def _test_start_group(self, groups: list[SavedGroup], peers: list[ContainerDefinition]) -> None:
        """Test groups together, or one by one if disk or memory is short; then clean up.

        `peers` are the running containers of the whole start group. A single group that doesn't fit
        is reported as untested, and other errors become session problems.
        """
        session = self._session
        title = ", ".join(group.name for group in groups if group.trees)
        session.steps.begin(f"Restoring {title}")
        shortage = ""
        with session.record_errors(title):
            try:
                self._test_together(groups, peers)
            except (InsufficientDiskSpace, InsufficientMemory) as error:
                shortage = error.message
        copies.clean_up_job(session.client, session.work)
        session.work.mkdir()
        if shortage and len(groups) == 1:
            self._report_untested(title, shortage)
        elif shortage:
            send(text=f"They are tested one by one: {shortage}")
            groups_with_files = [group for group in groups if group.trees]
            session.steps.total += len(groups_with_files)
            for group in groups_with_files:
                self._test_start_group([group], peers)

    def _report_untested(self, title: str, reason: str) -> None:
        """Send a "not tested" line to the client, and add `title` to `untested`."""
        send(text=f"{title[0].upper()}{title[1:]}: not tested: {reason}")
        self.untested.append(title)

    def _test_together(self, groups: list[SavedGroup], peers: list[ContainerDefinition]) -> None:
        """Restore the groups' files, start copies of their containers, and report the results.

        Untestable containers get no copy. If no testable container writes to saved data, only the
        files are checked. Raises InsufficientDiskSpace, InsufficientMemory and DataLoss.
        """
        session = self._session
        index = self._index
        running = self._list_running(groups)
        skip_reasons = {
            original.Name: copies.explain_untestable(original, index) for original in running
        }
        started = [original for original in running if not skip_reasons[original.Name]]
        if not any(map(self._has_data, started)):
            started = []
        if len(groups) > 1:  # a single group's files are verified even if memory is short
            check_memory(session.client, started)
        mounted = [
            index.find_tree(mount.Source) for original in started for mount in original.Mounts
        ]
        group_trees = [tree for group in groups for tree in group.trees]
        trees = list(dict.fromkeys(filter(None, group_trees + mounted)))
        with session.protect_from_prune(
            copies.make_copy_name(tree.volume) for tree in trees if tree.volume
        ):
            sources = self._restore_files(trees)
            check_memory(session.client, started)
            failures = self._create_copies(started, sources)
        created = [original for original in started if original.Name not in failures]
        absent = [original for original in peers if original not in started]
        evidence, start_failures = CopyStarter(session, created, absent, index.dump_sizes).run()
        failures |= start_failures
        containers = {original.Name: original for original in peers}
        inconclusive = find_inconclusive(
            containers, failures, [original.Name for original in absent]
        )
        for original in running:
            if original.Name in evidence:
                self._report_evidence(original, evidence[original.Name])
            elif original in started or skip_reasons[original.Name]:
                reason = skip_reasons[original.Name] or inconclusive.get(original.Name, "")
                self._report_failure(original, failures.get(original.Name), reason)

    def _has_data(self, original: ContainerDefinition) -> bool:
        """Return whether the container has a writable mount whose source is in the backup."""
        written = [mount.Source for mount in original.Mounts if mount.RW]
        return any(map(self._index.find_tree, written))

    def _restore_files(self, trees: list[SavedTree]) -> dict[str, str]:
        """Restore the trees; map each tree's path to its temporary volume or path.

        Raises DataLoss if the number of restored entries differs from the index.
        """
        session = self._session
        targets = [(tree, session.work if tree.volume else Path(tree.path)) for tree in trees]
        engine = fetch_engine_data(session.client)
        fetched_paths = fetch_trees(session, targets, list_mounted(engine, engine.users))
        for tree, fetched in zip(trees, fetched_paths, strict=True):
            count = scan_tree(str(fetched)).entries
            if tree.entries and count != tree.entries:
                raise DataLoss(
                    f"{count} of the {tree.entries} files and directories of {tree.title} were "
                    "restored"
                )
        sources = {}
        for tree, fetched in zip(trees, fetched_paths, strict=True):
            sources[tree.path] = str(fetched)
            if tree.volume:
                sources[tree.path] = copies.make_copy_name(tree.volume)
                volume = {"Name": sources[tree.path], "Labels": copies.TEST_LABELS}
                fetched.rename(session.client.post("/volumes/create", body=volume)["Mountpoint"])
        return sources

    def _create_copies(
        self, containers: list[ContainerDefinition], sources: dict[str, str]
    ) -> dict[str, CopyFailure]:
        """Create the copies and their networks, and load missing images.

        Returns the failures by the originals' names.
        """
        session = self._session
        names = {original.Name for original in containers}
        networks: set[str] = set()
        failures = {}
        for original in sort_for_create(containers):
            try:
                copy = copies.define_copy(original, self._index, sources, names)
                for name in (copy.Request.NetworkingConfig.EndpointsConfig or {}).keys() - networks:
                    network = copies.define_network(name, self._index)
                    session.create_objects(EngineDefinitions(Networks=[network]))
                    networks.add(name)
                for image in [original.ImageId, *(mount.ImageId for mount in original.Mounts)]:
                    session.ensure_image(self._index, image)
                session.create_objects(EngineDefinitions(Containers=[copy]))
            except SampanError as error:
                failures[original.Name] = CopyFailure(format_error(error))
        return failures

    def _report_evidence(self, original: ContainerDefinition, evidence: CopyEvidence) -> None:
        """Send the copy's result to the client; add it to `verified_services` or `unverified`."""
        if evidence.is_verified:
            send(text=f"Container {original.Name}: works ({evidence.detail})")
            self.verified_services.add(derive_service_key(original))
        else:
            send(text=f"Container {original.Name}: not verified: it {evidence.detail}")
            self.unverified.append(original.Name)

    def _report_failure(
        self, original: ContainerDefinition, failure: CopyFailure | None, untested_reason: str
    ) -> None:
        """Report a copy that failed or wasn't started, with its log lines.

        If the container has data or a dump, it is added to `untested` given an `untested_reason`;
        otherwise its failure is recorded as a session problem. Any other container is only printed
        as not tested.
        """
        title = f"container {original.Name}"
        has_data = self._has_data(original) or original.Name in self._index.dumps
        if untested_reason and has_data:
            self._report_untested(
                title, f"{untested_reason} ({failure.reason})" if failure else untested_reason
            )
        elif untested_reason or (failure and not has_data):
            reason = untested_reason or f"it has no data, and {failure.reason if failure else ''}"
            send(text=f"Container {original.Name}: not tested: {reason}")
        elif failure:
            send(text=f"Container {original.Name}: {failure.reason}")
        if not failure:
            return
        for line in failure.log_lines:
            send(text=f"    {line}")
        if has_data and not untested_reason:
            # Results are stored and sent, so omit the log if the label forbids retaining the
            # container's data.
            is_private = read_labels(original.Request.Labels).get(TRASH) == "false"
            last = "" if is_private else " | ".join(failure.log_lines[-3:])
            self._session.problems[title] = (
                f"{failure.reason}{f': {last}' if last else ''} (if it can't start as a copy, give "
                f"it the label {BACKUP_TEST}=false)"
            )
