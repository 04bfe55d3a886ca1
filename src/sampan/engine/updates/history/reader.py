"""Queries on the in-memory histories of projects. histories.py loads and writes them."""

from collections.abc import Sequence
from itertools import pairwise

from msgspec import field
from msgspec.structs import replace

from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import ROLE_RETIRED, Container
from sampan.engine.definitions.containers import ContainerDefinitions
from sampan.engine.updates.differences import describe_differences, describe_legacy_differences
from sampan.engine.updates.history.changes import (
    begin_change,
    find_replacing_change,
    get_service,
    is_retried,
    list_problems,
)
from sampan.errors import NotFound
from sampan.wire.projects.replacement import (
    ROLLBACK,
    FailedUpdate,
    ProjectChange,
    ReplacedContainer,
)


class HistoryReader(ContainerOperation, kw_only=True):
    """The read-only part of `ProjectHistories`."""

    definitions: ContainerDefinitions
    _changes: dict[str, Sequence[ProjectChange]] = field(default_factory=dict)

    def list_changes(self, project: str, *, failed: bool = False) -> list[ProjectChange]:
        """Return the changes that replaced a container, oldest first; `failed` adds failed ones.

        Each is a copy whose `Replaced` has only the containers that were really replaced.
        """
        changes = []
        for change in self._changes.get(project, ()):
            replaced = [previous for previous in change.Replaced if self.is_replaced(previous.Id)]
            if replaced or (failed and change.Failed):
                changes.append(replace(change, Replaced=replaced))
        return changes

    def list_keys(self) -> list[str]:
        return list(self._changes)

    def list_entries(self, project: str) -> list[ProjectChange]:
        """Return the stored changes, which may include containers that aren't replaced yet."""
        return list(self._changes.get(project, ()))

    def list_unresolved_failures(self) -> dict[str, list[FailedUpdate]]:
        """Return, by history key, the failures whose data may still need the user's decision."""
        problems = {key: list_problems(changes) for key, changes in self._changes.items()}
        return {key: failures for key, failures in problems.items() if failures}

    def find_change(self, old: Container) -> ProjectChange | None:
        """Return the change that is replacing a container."""
        return find_replacing_change(self._changes.get(old.history_key, ()), old.id)

    def is_rolled_back(self, old: Container) -> bool:
        """Return whether the change that is replacing a container is a rollback."""
        change = self.find_change(old)
        return change is not None and change.Command == ROLLBACK

    def list_updated_by(self, project: str, number: int) -> list[str]:
        """Return the services that a change has replaced, and no later one."""
        last: dict[str, int] = {}
        for change in self.list_changes(project):
            last |= dict.fromkeys(map(get_service, change.Replaced), change.Number)
        return [service for service in last if last[service] == number]

    def list_reported_binds(self, project: str) -> list[str]:
        """Return the bind mounts that an `up` has already reported as reverted only on request."""
        changes = self._changes.get(project, ())
        return max((change.ToldBinds for change in changes), key=len, default=[])

    async def describe_changes(self, project: str, *, failed: bool) -> list[ProjectChange]:
        """Return `list_changes` with `IsRetry` and each replaced container's `Differences` set."""

        def make_version_key(version: ReplacedContainer) -> str:
            return "" if project.startswith("/") else version.Name  # standalone: may be renamed

        newer_versions = {}
        for container in self.registry.list_by_history_key(project):
            if container.replacement is None:
                version = await self.describe(container)
                newer_versions[make_version_key(version)] = version
        changes: list[ProjectChange] = []
        for change in reversed(self.list_changes(project, failed=failed)):
            described = []
            # Only the first release named no snapshot.
            describe = describe_differences if change.Snapshot else describe_legacy_differences
            for previous in change.Replaced:
                successor = newer_versions.get(make_version_key(previous), previous)
                described.append(replace(previous, Differences=describe(previous, successor)))
            newer_versions |= {make_version_key(previous): previous for previous in described}
            changes.insert(0, replace(change, Replaced=described))
        for index, (earlier, change) in enumerate(pairwise(list(changes)), 1):
            changes[index] = replace(change, IsRetry=is_retried(earlier, change))
        return changes

    async def describe(self, container: Container) -> ReplacedContainer:
        """Return the container's definition, image IDs and mounts as a history entry."""
        definition = await self.definitions.export(container)
        mounted = [mount.ImageId for mount in definition.Mounts if mount.ImageId]
        binds = [mount for mount in container.mounts if mount.type == "bind"]
        return ReplacedContainer(
            Id=definition.Id,
            Name=definition.Name,
            Images=[definition.ImageId, *mounted],
            Config=definition.Request,
            Files=definition.Files,
            Binds={
                mount.destination: mount.source for mount in binds if not mount.requested_source
            },
            MountedFiles=list(container.mounted_files),
            Volumes={
                mount.Destination: mount.Name
                for mount in definition.Mounts
                if mount.Type == "volume"
            },
        )

    async def list_attempts(self, project: str, number: int) -> list[ProjectChange]:
        """Return a change, preceded by the failed attempts that it retries. Raises NotFound."""
        changes = await self.describe_changes(project, failed=True)
        changes = [change for change in changes if change.Number <= number]
        if not changes or changes[-1].Number != number:
            raise NotFound(f"project {project} has no change {number}")
        attempts = [changes.pop()]
        while attempts[0].IsRetry:
            attempts.insert(0, changes.pop())
        return attempts

    def make_snapshot_prefix(self, old: Container) -> str:
        """Return the snapshot name prefix of the change that replaces `old`, or of a new change."""
        changes = self._changes.get(old.history_key, ())
        return (find_replacing_change(changes, old.id) or begin_change(changes, "")).Snapshot

    def _is_untouched(self, identifier: str) -> bool:
        """Return whether a recorded container still exists and is not being updated."""
        container = self.registry.find(identifier)
        if container is None or container.replacement:
            return False
        return not (
            self._is_being_replaced(container) or self.registry.list_counterparts(container.id)
        )

    def _is_being_replaced(self, container: Container) -> bool:
        """Return whether a recorded change has begun to replace a container."""
        is_updated = container.id in self.claims.users.list_updating()
        return is_updated and self.find_change(container) is not None

    def is_replaced(self, identifier: str) -> bool:
        """Return whether the container is gone or retired."""
        container = self.registry.find(identifier)
        return container is None or bool(
            container.replacement and container.replacement_state.role == ROLE_RETIRED
        )
