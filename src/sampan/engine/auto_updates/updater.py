"""Update the images of containers that have the label `org.sampan.update`.

    query the registry -> record release -> choose -> pull by digest -> install -> move the tag

The installation is a stored change (engine/deploys). The local tag moves only after the first
switch, so it never names an image that failed or is still cooling down.

Each group (watched.py) is checked (checker.py) in its own task, so that a slow registry delays
no others, and gets a release together (installer.py).
"""

import asyncio
import logging
import time
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial

import msgspec
from msgspec import field

from sampan.engine.auto_updates import failures, rules
from sampan.engine.auto_updates.checker import (
    CHECK_STEP,
    INSTALL_STEP,
    BanCause,
    RegistryCache,
    ReleaseChecker,
    SubjectError,
)
from sampan.engine.auto_updates.failures import UpdateErrorKind
from sampan.engine.auto_updates.installer import MigrationFailed, PulledRelease, ReleaseInstaller
from sampan.engine.auto_updates.rules import SeenRelease
from sampan.engine.auto_updates.watched import WatchedContainer, read_watched
from sampan.engine.causes import AUTOMATIC_UPDATE, caused_by
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.engine.findings import ProblemFinding
from sampan.engine.updates.undo import ReplaceFailed
from sampan.errors import InvalidArgument, SampanError, Unsupported
from sampan.lib.go import gotime
from sampan.lib.ids import ContainerId, shorten_id
from sampan.lib.log import fields
from sampan.lib.units import NANOS
from sampan.oci.digest import Digest
from sampan.oci.platform import PlatformMismatch, PlatformMissing
from sampan.wire.extensions.labels import UPDATE

log = logging.getLogger(__name__)

POLL_INTERVAL_S = 60.0
RETRY_DELAY_NS = 300 * NANOS  # after a transient registry error


class UpdateSettings(msgspec.Struct, frozen=True):
    interval_ns: int
    window: str


class UpdateRow(msgspec.Struct, frozen=True, rename="pascal"):
    """A row of `sampan updates`; `next` is the next release, as tag@digest."""

    name: str
    image: str
    rule: str
    next: str
    status: str


class ImageUpdater(ContainerOperation, kw_only=True):
    settings: Callable[[], UpdateSettings]
    checker: ReleaseChecker
    installer: ReleaseInstaller
    _errors: dict[ContainerId, str] = field(default_factory=dict)  # of the last attempt
    _failing_since_s: dict[str, float] = field(default_factory=dict)  # by subject
    # Subjects for which a push was reported, and which are checked next.
    _pushed: set[str] = field(default_factory=set)
    # Groups that are being checked or updated.
    _active: set[str] = field(default_factory=set)
    # Names of the containers that are being updated.
    _updating: set[str] = field(default_factory=set)
    _loaded: asyncio.Event = field(default_factory=asyncio.Event)

    async def run(self) -> None:
        """Load the histories, then check the subjects whenever they are due.

        Runs until cancelled. First follows missed renames, and starts replicas that an interrupted
        update left stopped.
        """
        await self.checker.load()
        for watched in self._list_watched():
            await self.checker.follow_missed_rename(watched)
            await self._start_left_stopped(watched)
        self._loaded.set()
        while True:
            await asyncio.sleep(min(POLL_INTERVAL_S, self.settings().interval_ns / NANOS))
            self._start_due_checks()

    async def _start_left_stopped(self, watched: WatchedContainer) -> None:
        """Start a replica that an earlier version had stopped for an update when it was killed."""
        stopped = self.checker.get_history(watched).stopped
        if watched.container.name in stopped:
            with suppress(SampanError):  # the recorder reports a failed start
                await self.installer.replacer.starter.start(watched.container.id)
            stopped.remove(watched.container.name)
            await self.checker.save(watched)

    async def handle_push(self, path: str) -> list[str]:
        """Check a repository's containers now or when their window opens; return their names."""
        await self._loaded.wait()
        users = [watched for watched in self._list_watched() if watched.reference.path == path]
        self._pushed.update(watched.subject for watched in users)
        self._start_due_checks()
        return [watched.container.name for watched in users]

    def handle_created(self, container: Container) -> None:
        """Check in the background whether a rollback created the container; an `up` may follow."""

        async def check_rollback() -> None:
            await self._loaded.wait()
            with suppress(SampanError):  # the next check reports the error
                await self.checker.handle_rollback(self._read_watched(container))

        self.background.spawn(check_rollback(), what=f"look for a rollback of {container.name}")

    def handle_renamed(self, container: Container, old_name: str) -> None:
        """Move a standalone container's history to its new name, in the background."""

        async def follow() -> None:
            await self._loaded.wait()
            with suppress(InvalidArgument, Unsupported):  # it isn't updated, so has no history
                await self.checker.follow_rename(self._read_watched(container), old_name)

        if container.request and not container.project:
            self.background.spawn(follow(), what=f"follow the rename of {old_name}")

    # --- reports ----------------------------------------------------------------------------------

    async def list_failing(self) -> list[ProblemFinding]:
        """Return a finding for each running subject whose checks or installations keep failing."""
        await self._loaded.wait()
        findings = {}
        for watched in self._list_watched():
            subject_error = self.checker.get_history(watched).error
            if subject_error and watched.container.state.running:
                subject = f"automatic update of {watched.container.service}"
                findings[subject] = ProblemFinding(
                    subject, "failed", subject_error.message, "sampan updates", [watched.container]
                )
        return list(findings.values())

    async def list_statuses(self, *, query_registries: bool = True) -> list[UpdateRow]:
        """Return the update status of each labelled container, sorted by name.

        With `query_registries`, queries the registries and stores the results; otherwise uses the
        last results. Installs nothing.
        """
        await self._loaded.wait()
        cache: RegistryCache | None = {} if query_registries else None
        rows: list[UpdateRow] = []

        async def describe(containers: list[Container]) -> None:
            for container in containers:
                row = await self._describe(container, cache)
                rows.append(row)

        by_image: dict[str, list[Container]] = {}
        for container in self._list_labelled():
            by_image.setdefault(container.image_name, []).append(container)
        await asyncio.gather(*map(describe, by_image.values()))
        return sorted(rows, key=lambda row: row.name)

    async def _describe(self, container: Container, cache: RegistryCache | None) -> UpdateRow:
        """Return the container's row; query the registry unless `cache` is None.

        A SampanError becomes the status "error: ...".
        """
        make_row = partial(
            UpdateRow, container.name, container.image_name, container.control_labels[UPDATE]
        )
        if container.name in self._updating or self.installer.is_changing(container):
            return make_row("", "updating")
        try:
            watched = self._read_watched(container)
            if cache is None:
                release, status = await self._get_cached_status(watched)
            else:
                release, status = await self._check(watched, cache)
        except SampanError as error:
            return make_row("", f"error: {error.message}")
        label = f"{release.tag}@{shorten_id(release.digest.partition(':')[2])}" if release else ""
        return make_row(label, status or self._explain_wait(watched) or self._explain_due(watched))

    async def _get_cached_status(self, watched: WatchedContainer) -> tuple[SeenRelease | None, str]:
        """Return the next release and the status text from earlier checks, without a query."""
        release, status = await self.checker.find_cached_release(watched)
        if release:
            return release, status
        if watched.subject in self._failing_since_s:
            return None, f"error: {self._errors.get(watched.container.id, 'the check failed')}"
        subject_error = self.checker.get_history(watched).error
        return None, f"error: {subject_error.message}" if subject_error else status

    def _explain_due(self, watched: WatchedContainer) -> str:
        """Return "updates in Nm", counting to the next check, plus the last attempt's error."""
        due_ns = self.checker.get_history(watched).checked_ns + self.settings().interval_ns
        minutes = max(0, due_ns - gotime.now_ns()) // (60 * NANOS) + 1
        error = self._errors.get(watched.container.id)
        return f"updates in {minutes}m" + (f"; the last attempt: {error}" if error else "")

    def _explain_wait(self, watched: WatchedContainer) -> str:
        """Return why a container can't be updated at this moment; "" if it can.

        It may be changing, a migration, paused, stopped, or outside its window in local time. An
        update that has begun ignores the window.
        """
        container = watched.container
        if self.installer.is_changing(container):
            return "updating"
        if self.installer.read_project(container).is_awaited(container):
            return "runs first when a service that depends on it and uses this image is updated"
        if container.state.paused or not container.state.running:
            return f"waits: the container is {container.state.status}"
        now = time.localtime()
        is_open = rules.is_window_open(watched.rule.window, now.tm_hour * 60 + now.tm_min)
        is_started = self.checker.get_history(watched).started_ns  # its migration may have run
        return "" if is_open or is_started else f"waits for the window {watched.rule.window}"

    # --- groups -----------------------------------------------------------------------------------

    def _list_labelled(self) -> list[Container]:
        """Return the visible containers with the update label; only those store their request."""
        return [container for container in self.registry.list() if container.request]

    def _list_watched(self) -> list[WatchedContainer]:
        """Return the labelled containers that can be updated, and record the others' errors."""
        watched = []
        for container in self._list_labelled():
            try:
                watched.append(self._read_watched(container))
            except SampanError as error:
                self._record_last_error(container, error)
        return watched

    def _read_watched(self, container: Container) -> WatchedContainer:
        return read_watched(container, self.settings().window)

    def _start_due_checks(self) -> None:
        """Start a background check for each idle group in which a container is due.

        Leaves out containers that must wait. Marks the group active, sets its members' check time,
        and clears their pending pushes.
        """
        now_ns = gotime.now_ns()
        groups: dict[str, list[WatchedContainer]] = {}
        busy = set(self._active)
        for watched in self._list_watched():
            if self.installer.is_changing(watched.container):
                busy.add(watched.group)  # updated by a client or an earlier daemon
            elif not self._explain_wait(watched):
                groups.setdefault(watched.group, []).append(watched)
        for group, members in groups.items():
            if group in busy or not any(self._is_due(member, now_ns) for member in members):
                continue
            self._active.add(group)
            for member in members:
                self._pushed.discard(member.subject)
                self.checker.get_history(member).checked_ns = now_ns
            self.background.spawn(self._process_group(group, members), what=f"update {group}")

    def _is_due(self, watched: WatchedContainer, now_ns: int) -> bool:
        """Return whether a push arrived, the interval has passed, or an update is unfinished."""
        history = self.checker.get_history(watched)
        is_recent = 0 <= now_ns - history.checked_ns < self.settings().interval_ns
        return watched.subject in self._pushed or not is_recent or bool(history.started_ns)

    async def _process_group(self, group: str, members: list[WatchedContainer]) -> None:
        """Check a group and install its releases; check again if a push arrived meanwhile.

        Records each SampanError instead of raising it, and always marks the group idle afterwards.
        """
        try:
            with caused_by(AUTOMATIC_UPDATE):
                for release, targets in await self._choose_releases(members):
                    async with self._record_errors(targets, INSTALL_STEP):
                        await self._update(targets, release)
                        await self._clear_errors(targets)
                await self._finish(members)
        finally:
            self._active.discard(group)
        if any(member.subject in self._pushed for member in members):
            self._start_due_checks()

    async def _choose_releases(
        self, members: list[WatchedContainer]
    ) -> list[tuple[SeenRelease, list[WatchedContainer]]]:
        """Check a group; return the releases to install now, each with its containers.

        A member's SampanError is recorded, and that member is skipped.
        """
        cache: RegistryCache = {}
        selected: dict[tuple[str, Digest], tuple[SeenRelease, list[WatchedContainer]]] = {}
        for member in members:
            async with self._record_errors([member], CHECK_STEP):
                release, wait_reason = await self._check(member, cache)
                if release and not wait_reason:
                    _, targets = selected.setdefault((release.tag, release.digest), (release, []))
                    targets.append(member)
        return list(selected.values())

    async def _check(
        self, watched: WatchedContainer, cache: RegistryCache
    ) -> tuple[SeenRelease | None, str]:
        """Return the next release and why it must wait, and clear the resolved errors.

        Queries the registry unless `cache` has the result.
        """
        release, wait_reason = await self.checker.check(watched, cache)
        history = self.checker.get_history(watched)
        if wait_reason or (history.error and history.error.step == CHECK_STEP):
            await self._clear_errors([watched])
        return release, wait_reason

    async def _finish(self, members: list[WatchedContainer]) -> None:
        """Record that the group's update has finished, so its window and interval apply again."""
        for member in members:
            history = self.checker.get_history(member)
            if history.started_ns:
                history.started_ns = 0
                await self.checker.save(member)

    # --- errors -----------------------------------------------------------------------------------

    @asynccontextmanager
    async def _record_errors(
        self, members: list[WatchedContainer], step: str
    ) -> AsyncIterator[None]:
        """Catch SampanError in the block, and record it for each member."""
        try:
            yield
        except SampanError as error:
            for member in members:
                await self._handle_failure(member, step, error)

    async def _handle_failure(
        self, watched: WatchedContainer, step: str, error: SampanError
    ) -> None:
        """Record an error by its kind; one that a user's action caused is only logged.

        Any other becomes the container's last error. If it was already reported, it clears the
        subject's problem. A transient error schedules an early retry. A permanent error, or a
        transient one after a day, is stored as a problem.
        """
        kind = failures.classify_error(error)
        if kind is UpdateErrorKind.SUPERSEDED:
            log.info(fields("update.overtaken", name=watched.container.name, why=error.message))
            return
        self._record_last_error(watched.container, error)
        if kind is UpdateErrorKind.REPORTED:
            await self._clear_errors([watched])
            return
        history = self.checker.get_history(watched)
        if kind is UpdateErrorKind.TRANSIENT:  # the window may end before the interval does
            early_ns = max(0, self.settings().interval_ns - RETRY_DELAY_NS)
            history.checked_ns = gotime.now_ns() - early_ns
        since_s = self._failing_since_s.setdefault(watched.subject, time.monotonic())
        if failures.is_problem(kind, time.monotonic() - since_s):
            await self.checker.set_error(watched, SubjectError(step, error.message))

    async def _clear_errors(self, members: Sequence[WatchedContainer]) -> None:
        """Reset the members' failure timers, and clear their stored errors."""
        for member in members:
            self._failing_since_s.pop(member.subject, None)
            await self.checker.set_error(member, None)

    def _record_last_error(self, container: Container, error: SampanError) -> None:
        """Keep a container's last error for `sampan updates`, and log it if it is new.

        Also forgets the errors of removed containers.
        """
        if self._errors.get(container.id) != error.message:
            log.warning(fields("update.not_possible", name=container.name, why=error.message))
        self._errors[container.id] = error.message
        for container_id in list(self._errors):
            if container_id not in self.registry:
                del self._errors[container_id]

    # --- one release ------------------------------------------------------------------------------

    async def _update(self, members: list[WatchedContainer], release: SeenRelease) -> None:
        """Pull a release and install it; the members show as "updating" meanwhile.

        Bans a release that has no image for this platform, and requests another check. If the
        installation fails, bans the release unless the disk was full, publishes
        `auto_update_failed`, and re-raises.
        """
        names = {member.container.name for member in members}
        self._updating.update(names)
        try:
            image = await self.checker.pull(members[0], release)
            await self._install(members, release, image.id)
        except (PlatformMissing, PlatformMismatch):
            await self.checker.ban(members, release, BanCause.NO_PLATFORM)
            self._pushed.add(members[0].subject)  # a lower tag may have it
        except (ReplaceFailed, MigrationFailed) as error:
            reason = failures.explain_failure(error)
            if not failures.is_disk_full(error):
                await self.checker.ban(members, release, reason)
            attributes = {"digest": release.digest, "tag": release.tag, "reason": reason}
            for member in members:
                self.publish(
                    self.registry.find(member.container.id), "auto_update_failed", **attributes
                )
            raise
        finally:
            self._updating.difference_update(names)

    async def _install(
        self, members: list[WatchedContainer], release: SeenRelease, image_id: Digest
    ) -> None:
        """Record the pending update in the histories, and install it for members that are due.

        Skips members that already have the image or must wait. Moves the local tag at the first
        switch, and logs `update.installed`.
        """
        # A new digest may have the same image for this platform, and the pull may have outlasted
        # the window.
        due = [
            member
            for member in members
            if member.container.image_id != image_id and not self._explain_wait(member)
        ]
        if not due:
            return
        for member in due:
            history = self.checker.get_history(member)
            history.untagged = release
            history.started_ns = history.started_ns or gotime.now_ns()
            await self.checker.save(member)
        pulled = PulledRelease(
            tag=release.tag,
            digest=release.digest,
            image_id=image_id,
            on_switch=partial(self.checker.move_tag, due[0], release),
        )
        await self.installer.install(due, pulled)
        attributes = {"tag": release.tag, "digest": release.digest}
        log.info(fields("update.installed", name=due[0].container.name, **attributes))
