"""Install a release in a project, as `compose up` would; or go back to the one before.

    note the change -> run the migrations -> replace each container -> restart the dependants

A *migration* is a service with the same image, whose end another one awaits. Each step looks at the
containers first, so after a kill of the daemon the next check goes on where this one ended.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial

from msgspec import Struct, field
from msgspec.structs import replace

from sampan.engine.containers.create.validate import parse_container_mode
from sampan.engine.containers.record import Container
from sampan.engine.containers.verb import ContainerVerb
from sampan.engine.definitions.containers import ContainerDefinitions
from sampan.engine.definitions.model import ContainerDefinition
from sampan.engine.definitions.order import order_to_start
from sampan.engine.updates.data_rollback import DataRollback
from sampan.engine.updates.policy import has_common_volume, read_policy
from sampan.engine.updates.replacer import ReplaceOptions, Replacer
from sampan.engine.updates.undo import ReplaceFailed
from sampan.errors import Conflict, NotFound, NotModified, SampanError
from sampan.lib.concurrency.locks import KeyedLocks
from sampan.lib.ids import ContainerId
from sampan.lib.labels import COMPOSE, UPDATE_SETTING
from sampan.oci.digest import Digest
from sampan.oci.reference import parse_reference
from sampan.wire.replacement import DataRollbackRequest

RECONNECTED_S = 120.0  # for a container whose network's owner has just been replaced
MIGRATED_S = 3600.0  # after which the owner is told; a migration is never killed
_SERVICE, _COMPLETED = f"{COMPOSE}service", "service_completed_successfully"


class Release(Struct, frozen=True):
    """A pulled image. `is_same` tells whether an image's name means a version of it."""

    tag: str
    digest: Digest
    image_id: Digest
    is_same: Callable[[str], bool]
    on_switch: Callable[[], Awaitable[None]]
    on_stop: Callable[[Container], Awaitable[None]]  # before a replica is stopped for another
    was_stopped: Callable[[Container], bool]


class Installer(ContainerVerb, kw_only=True):
    replacer: Replacer
    definitions: ContainerDefinitions
    _projects: KeyedLocks = field(default_factory=KeyedLocks)
    _replacing: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def install(self, members: Sequence[ContainerId], release: Release) -> None:
        """Update running containers of one project. Raises ReplaceFailed if the release is bad."""
        key = self.registry.get(members[0]).history_key
        async with self._projects.hold(key):  # no database is replaced under a migration
            if not (
                running := [one for key in members if (one := self._find_member(key, release))]
            ):
                return
            migrations = self._list_migrations(running, release.is_same)
            for needed, condition, _ in (
                need for one in migrations for need in self._list_needs(one)
            ):
                if condition != _COMPLETED and not needed.state.running:
                    raise Conflict(f"{needed.name}, which a migration needs, doesn't run")
            due = [one for one in (*migrations, *running) if one.image_id != release.image_id]
            saved = [
                one.id for one in due if one.own_labels.get(f"{UPDATE_SETTING}snapshot") == "true"
            ]
            await self.replacer.histories.note_change(
                key, "auto-update", [one.id for one in due], saved
            )
            formers = [await self.definitions.export(one) for one in (*migrations, *running)]
            # A replica that still runs is tried before those that were stopped for it.
            for former in order_to_start(
                [replace(one, StartedNs=int(not one.Running)) for one in formers]
            ):
                if former.Id in members:
                    await self._update(former.Id, running, release)
                else:
                    await self._migrate(former, release, running[0])

    async def _update(
        self, identifier: str, members: Sequence[Container], release: Release
    ) -> None:
        """Replace one container; stop its service's other replicas first if they share a volume."""
        await self.live.starts.until(partial(self._is_connected, identifier), RECONNECTED_S)
        async with self._replacing:
            if (old := self._find_member(identifier, release)) is None:
                return
            for one in filter(None, (self._find_running(each.id) for each in members)):
                is_fellow = one.id != old.id and one.service == old.service
                may_share = read_policy(old.own_labels).share_volumes
                if is_fellow and has_common_volume(old, one) and not may_share:
                    await release.on_stop(one)
                    await self.replacer.stopper.stop(one.id)
            heir = await self._replace(await self.definitions.export(old), release)
            if not old.state.running:
                await self.replacer.starter.start(heir.id)
            facts = {"previous": old.image_id, "previous_image": old.image_name}
            self.publish(heir, "auto_update", digest=release.digest, **facts)

    def _find_member(self, identifier: str, release: Release) -> Container | None:
        one = self.registry.find(identifier)
        return one if one and release.was_stopped(one) else self._find_running(identifier)

    async def resume(self, name: str) -> None:
        """Start a replica that an update has stopped, unless its whole service was stopped."""
        if (one := self.registry.find(name)) and not one.state.running:
            fellows = (each for each in self._list_project(one) if each.state.running)
            if any(each.service == one.service for each in fellows):
                await self.replacer.starter.start(one.id)

    def _find_running(self, identifier: str) -> Container | None:
        one = self.registry.find(identifier)
        return one if one and one.state.running and not one.state.paused else None

    def _is_connected(self, identifier: str) -> bool:
        one = self.registry.get(identifier)
        owner = parse_container_mode(one.host.NetworkMode)
        return not owner or bool(
            self.registry.find(owner) and not (one.share and one.share.reconnecting)
        )

    async def _replace(self, former: ContainerDefinition, release: Release) -> Container:
        request, labels = former.Request, dict(former.Request.Labels or {})
        present = parse_reference(request.Image).with_default_tag()
        if release.tag != present.tag:
            request = replace(request, Image=present.with_tag(release.tag).familiar)
        elif labels.get(f"{COMPOSE}image") == former.ImageId:  # still the tag in Compose's file
            request = replace(request, Labels=labels | {f"{COMPOSE}image": release.image_id})

        async def hear_stage(stage: str, heir: Container, _detail: str) -> None:
            if stage == "switched" and heir.state.running:  # before the drain: an `up` may come
                with suppress(SampanError):  # the next check tries again
                    await release.on_switch()

        options = ReplaceOptions(image_id=release.image_id, files=former.Files, listener=hear_stage)
        return await self.replacer.replace(former.Id, request, options)

    # --- the project ------------------------------------------------------------------------------

    def _list_needs(self, container: Container) -> Iterator[tuple[Container, str, bool]]:
        """Yield the containers in a container's `depends_on`, with condition and `restart`."""
        for entry in filter(None, container.own_labels.get(f"{COMPOSE}depends_on", "").split(",")):
            service, condition, restart, *_ = [*entry.split(":"), "", ""]
            for one in self._list_project(container):
                if one.own_labels.get(_SERVICE) == service:
                    yield one, condition, restart == "true"

    def _list_project(self, container: Container) -> list[Container]:
        return [
            other
            for other in self.definitions.list_lasting()
            if other.kind.is_updated and other.project and other.project == container.project
        ]

    def is_awaited(self, container: Container) -> bool:
        """Return whether a service of the container's project waits for its end."""
        entry = f",{container.given_labels.get(_SERVICE)}:{_COMPLETED}"
        needs = (
            one.given_labels.get(f"{COMPOSE}depends_on") for one in self._list_project(container)
        )
        return _SERVICE in container.given_labels and any(entry in f",{text}" for text in needs)

    def _list_migrations(
        self, members: Sequence[Container], is_same: Callable[[str], bool]
    ) -> list[Container]:
        """Return the migrations that these containers await, directly or through others."""
        seen, found = list(members), {}
        for container in seen:
            for one, condition, _ in self._list_needs(container):
                if condition == _COMPLETED and is_same(one.image_name):
                    found[one.id] = one
                if all(one.id != other.id for other in seen):
                    seen.append(one)
        return list(found.values())

    async def _migrate(
        self, former: ContainerDefinition, release: Release, waiting: Container
    ) -> None:
        """Run the release's migration, unless that is done; put the former back if it fails."""
        one = await self._await_end(former.Id)
        if one.image_id != release.image_id:
            one = await self._replace(former, release)
        if one.state.exit_code or not one.state.started_ns:
            self.live.attend(one.id)  # its failure is told as the update's
            with suppress(NotModified):
                await self.replacer.starter.start(one.id)
            one = await self._await_end(one.id)
        if not one.state.exit_code and not one.state.manually_stopped:
            return
        lines = await self.replacer.undoer.read_last_lines(one)
        reason = f"its migration {one.name} exited with status {one.state.exit_code}"
        report = "the migration may have changed them"
        if not one.state.manually_stopped:
            facts = {"image": one.image_name, "image_id": one.image_id, "new": one.id}
            self.note(waiting, "update_failed", reason=reason, data=report, **facts)
        await self.replacer.histories.note_error(one.history_key, reason)
        if former.ImageId != release.image_id:  # or the next `up` would run it again
            options = ReplaceOptions(image_id=former.ImageId, files=former.Files)
            await self.replacer.replace(one.id, former.Request, options)
        if one.state.manually_stopped:
            raise Conflict(f"the migration {one.name} was stopped")
        raise ReplaceFailed(waiting.name, reason, lines, report)

    async def _await_end(self, identifier: str) -> Container:
        def has_ended() -> bool:
            return not self.registry.get(identifier).state.running

        if not await self.live.starts.until(has_ended, MIGRATED_S):
            raise Conflict(f"the migration {self.registry.get(identifier).name} still runs")
        return self.registry.get(identifier)

    async def restart_dependants(self, name: str, since_ns: int) -> None:
        """Restart the dependants with `restart: true` of a container that was started since."""
        updated = self._find_running(name)
        if updated is None or updated.state.started_ns < since_ns:
            return
        for one in self._list_project(updated):
            is_asked = any(
                each.id == updated.id and asks for each, _, asks in self._list_needs(one)
            )
            is_older = one.state.started_ns < updated.state.started_ns and self._find_running(
                one.id
            )
            if is_asked and is_older and not one.share:  # the reconnector restarts sharers
                try:
                    await self.replacer.stopper.restart(one.id)
                except SampanError as error:
                    self.note(
                        one,
                        "update_failed",
                        reason=f"its restart failed: {error.message}",
                        down="true",
                    )

    async def roll_back(self, text: str, data: DataRollback | None) -> Container:
        """Undo the last update of a container outside of projects, and return the running one.

        With `data`, its volumes first return to the snapshots of that update.
        """
        present = self.registry.get(text)
        key, histories = present.history_key, self.replacer.histories
        if service := present.own_labels.get(_SERVICE):
            hint = f"sampan compose -p {key} rollback"
            raise Conflict(f"{present.name} is the service {service} of a project", hint=hint)
        if not (changes := histories.list_changes(key)):
            raise NotFound(f"nothing to roll back: {present.name} has had no update")
        former = changes[-1].Replaced[0]
        if data:
            numbers = {str(present.id): changes[-1].Number}
            await data.roll_back(key, DataRollbackRequest(Changes=numbers, Replaced=[present.id]))
        await histories.note_change(key, "rollback", [present.id])
        options = ReplaceOptions(image_id=former.Images[0], files=former.Files)
        heir = await self.replacer.replace(present.id, former.Config, options)
        with suppress(NotModified):  # the bad release may have ended
            await self.replacer.starter.start(heir.id)
        return heir
