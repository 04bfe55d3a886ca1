"""Rolling updates under an unchanged Docker Compose, for services with `update.order=rolling`.

Compose recreates all changed containers, and only then runs migrations and starts them:

    create OLDID_NAME   creates the hidden successor; its update waits
    stop, rm the old    each is acknowledged once, in this order, but not executed
    rename the new      the same
    list                Compose's list for its starts shows the successor in the old one's place
    start the new       runs the update, and returns at the switch or with the failure

Only the program that created the successor gets such simulated responses. Every other call is real,
and a real stop or removal cancels the update. So does the idle timeout. Nothing here is stored:
the next daemon undoes a successor that hasn't started.

From the rename until its start the successor is *pending*, even after it was dropped: Compose
treats it as the service's container. So a later `up` sees the old container as outdated, and
creates again from its own file. A later `start` starts the successor. If the successor was dropped,
it is created again from the same request, and its previous id, which Compose has listed, becomes an
alias.

In the foreground, Compose attaches to the old container and treats its exit as the service's exit.
In that case the acknowledged calls are executed after all, before Compose's next list.
"""

import asyncio
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from enum import IntEnum
from functools import partial

from msgspec import Struct, field
from msgspec.structs import replace

from sampan.engine.causes import Cause, caused_by_client, get_current_cause
from sampan.engine.containers.create.create import CreatedContainer
from sampan.engine.containers.io import injected
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import ROLE_RETIRED, ROLE_REVERTED, Container
from sampan.engine.containers.run.rename import Renamer
from sampan.engine.containers.update_policy import ReplacePolicy, read_policy
from sampan.engine.updates.history.changes import COMPOSE_COMMAND
from sampan.engine.updates.project import get_service, list_dependencies, parse_dependencies
from sampan.engine.updates.readiness import UpdateCancelled, check_not_cancelled
from sampan.engine.updates.replacer import ReplaceOptions, Replacer
from sampan.errors import Conflict, NotModified, SampanError
from sampan.lib.ids import ContainerId, shorten_id
from sampan.wire.containers import CreateRequest, HostSettings, parse_container_mode
from sampan.wire.extensions.labels import COMPOSE_PREFIX, UPDATE_SETTING, read_labels
from sampan.wire.projects.replacement import AUTO_UPDATE

IDLE_TIMEOUT_S = 30.0  # without a Compose call about the project
MAX_WAIT_S = 1800.0  # limited, because backups wait for an update
_POLL_INTERVAL_S = 0.2
_REPLICA_LABELS = tuple(COMPOSE_PREFIX + key for key in ("project", "service", "container-number"))


class ComposeStep(IntEnum):
    """The last of Compose's calls that an update has seen."""

    CREATED = 0
    STOPPED = 1
    REMOVED = 2
    RENAMED = 3
    LISTED = 4  # Compose has listed the containers to start
    STARTED = 5


_PENDING = frozenset({ComposeStep.RENAMED, ComposeStep.LISTED})


class WaitingUpdate(Struct, kw_only=True):
    """An update from Compose's `create` to its switch. `user_agent` identifies that client."""

    old: Container
    user_agent: str
    request: CreateRequest
    options: ReplaceOptions
    cause: Cause = field(default_factory=get_current_cause)  # the client that created the successor
    last_call_s: float = field(default_factory=time.monotonic)
    open_calls: int = 0
    step: ComposeStep = ComposeStep.CREATED
    new: Container | None = None  # as it was created
    cancel_reason: str = ""  # why Compose will never start it; not a failure of the new version
    is_attached: bool = False  # Compose runs in the foreground
    failure: Exception | None = None
    created: asyncio.Event = field(default_factory=asyncio.Event)  # also set after a failure
    started: asyncio.Event = field(default_factory=asyncio.Event)
    finished: asyncio.Event = field(default_factory=asyncio.Event)  # switched, or undone


class ComposeUpdates(ContainerOperation, kw_only=True):
    replacer: Replacer
    renamer: Renamer
    waiting: dict[ContainerId, WaitingUpdate] = field(default_factory=dict)  # by the old one's id
    dropped: dict[ContainerId, WaitingUpdate] = field(default_factory=dict)  # pending, but undone
    aliases: dict[str, ContainerId] = field(default_factory=dict)  # by a dropped successor's id
    _create_locks: dict[str, asyncio.Lock] = field(default_factory=dict)  # by project

    def check_not_updating(self, name: str) -> None:
        """Raise Conflict if the name belongs to an update that can no longer be cancelled."""
        holder = self._find_container(name)
        if holder is None or holder.name != name or holder.replacement is None:
            return
        update = self.waiting.get(holder.replacement_state.other)
        if update is None or update.step is ComposeStep.STARTED:
            raise _make_in_progress_error(holder.display_name)

    def find_replaced(self, name: str, request: CreateRequest) -> Container | None:
        """Return the container that this Compose create call replaces, if it can be updated.

        That needs Compose's `replace` label, `update.order=rolling`, the name OLDID_NAME, and a
        running container of the same replica that is not in an update.
        """
        labels = read_labels(request.Labels)
        if f"{COMPOSE_PREFIX}replace" not in labels or not is_rolling_requested(labels):
            return None
        old = self.registry.find(name.partition("_")[2])
        if old is None or name != f"{shorten_id(old.id)}_{old.name}" or old.replacement:
            return None
        if old.state.status != "running" or not old.kind.is_updated:
            return None
        if any(old.explicit_labels.get(key) != labels.get(key) for key in _REPLICA_LABELS):
            return None
        return old

    def explain_ineligibility(self, old: Container, request: CreateRequest) -> str:
        """Return why the container must be recreated as Docker would; "" if it can be updated.

        The reasons are that other containers share its namespaces or volumes, that the containers
        it shares them with change, and that replicas write to one volume without `share-volumes`.
        """
        others = [other for other in self.registry.list() if other.id != old.id]
        if any(_list_shared(other.host) & {old.id, old.name} for other in others):
            return "other containers share its namespaces or volumes"
        if _list_shared(request.HostConfig or HostSettings()) != _list_shared(old.host):
            return "it shares namespaces or volumes with a container that is being replaced"
        written = _list_writable_sources(old)
        replicas = [other for other in others if other.service == old.service]
        is_common = any(written & _list_writable_sources(replica) for replica in replicas)
        if is_common and not _read_policy(request).share_volumes:
            return "its replicas write to the same volume, and share-volumes isn't set"
        return ""

    async def create(
        self, old: Container, request: CreateRequest, platform: str | None, agent: str
    ) -> CreatedContainer:
        """Create the successor, and hold its update until Compose starts it.

        Cancels an earlier waiting update of `old`. Raises Conflict if that update has already
        started, and the errors of container creation.
        """
        # Compose names the volumes that it wants carried over.
        options = ReplaceOptions(platform=platform, renew_volumes=True)
        return await self._create(old, request, options, agent)

    async def _create(
        self, old: Container, request: CreateRequest, options: ReplaceOptions, agent: str
    ) -> CreatedContainer:
        """Do the work of `create` with given options, and record the change in the history."""
        planned, _ = await self.replacer.plan(old, request, options)
        async with self._create_locks.setdefault(old.project, asyncio.Lock()):
            if earlier := self.waiting.get(old.id):
                if earlier.step is ComposeStep.STARTED:
                    raise _make_in_progress_error(old.name)
                earlier.cancel_reason = "Docker Compose created another container in its place"
                await earlier.finished.wait()
            self.dropped.pop(old.id, None)
            await self._record_change(old, request, agent)
            update = WaitingUpdate(old=old, user_agent=agent, request=request, options=options)
            self.waiting[old.id] = update
            self.background.spawn(self._run(update), what=f"update {old.name}")
            await update.created.wait()
        if update.failure is not None:
            raise update.failure
        assert update.new is not None
        return CreatedContainer(update.new.id, planned.warnings)

    def abandon(self, new_id: ContainerId) -> None:
        """Cancel an update whose client has left, so that the next stop call is executed."""
        if update := self._find_update(new_id, is_new=True):
            update.cancel_reason = "Docker Compose was interrupted"

    async def _record_change(self, old: Container, request: CreateRequest, agent: str) -> None:
        """Record the container in the history, in one change with the others of this `up`.

        With `snapshot: true`, also snapshots its data.
        """
        siblings = [
            update.old.id
            for update in self._list_waiting(old.project, agent)
            if update.step <= ComposeStep.RENAMED
        ]
        snapshot_ids = [old.id] if _read_policy(request).snapshot == "true" else []
        needed = [*list_dependencies(old), *parse_dependencies(request.Labels or {})]
        await self.replacer.histories.record_change(
            old.project,
            COMPOSE_COMMAND,
            [old.id],
            snapshot_ids,
            joining=siblings[-1] if siblings else "",
            dependencies={get_service(old): sorted({entry.service for entry in needed})},
        )

    async def _run(self, update: WaitingUpdate) -> None:
        """Run the replacement; store a failure before the switch in `update.failure`."""
        options = replace(update.options, listener=partial(self._handle_stage, update))
        try:
            with caused_by_client(lambda: update.cause):  # the update outlasts the client's request
                await self.replacer.replace(update.old.id, update.request, options)
        except Exception as error:  # noqa: BLE001 - `create` or `start` raises it
            if not update.finished.is_set():
                update.failure = error
        finally:
            self._finish(update)

    def _finish(self, update: WaitingUpdate) -> None:
        """Remove the update from `waiting`, and wake its waiters."""
        if self.waiting.get(update.old.id) is update:
            del self.waiting[update.old.id]
        update.created.set()
        update.finished.set()

    async def _handle_stage(
        self, update: WaitingUpdate, stage: str, container: Container, _detail: str
    ) -> None:
        """Hold the update at "created" until Compose's start; finish it at "switched".

        Raises Conflict if no start comes, and remembers a pending successor as dropped. If Compose
        is attached, recreates the container instead and raises Conflict to abort the update.
        """
        if stage == "created":
            update.new = container
            update.last_call_s = time.monotonic()
            update.created.set()
            try:
                await self._await_start(update, container)
            except Conflict:
                if update.step in _PENDING and not update.cancel_reason:
                    await self._record_dropped(update, container)
                raise
            if update.is_attached:
                await self._recreate(update.old, container, update.request, update.options.platform)
                raise Conflict("Docker Compose runs in the foreground")  # aborts the update
        elif stage == "switched":
            self._finish(update)

    async def _record_dropped(self, update: WaitingUpdate, new: Container) -> None:
        """Keep what is needed to create the successor again, before the undo removes it.

        Stores its image ID and injected files in the options, and adds the update to `dropped`
        unless it was cancelled.
        """
        # Some Compose versions copy secrets into a container when they create it.
        files = await self.workers.run(injected.read_files, self.paths.container_dir(new.id))
        update.options = replace(update.options, image_id=new.image_id, files=files)
        if not update.cancel_reason:
            self.dropped[update.old.id] = update

    async def renew_if_dropped(self, reference: str) -> str:
        """Create a successor again if it was dropped before its start, and return its current id.

        Any other id or name is returned unchanged. The old ID becomes an alias of the new
        successor. Raises the errors of a creation.
        """
        # An update still waits for a moment after its successor was removed.
        by_successor = {update.new.id: update for update in self.waiting.values() if update.new}
        waiting = by_successor.get(ContainerId(reference)) or self._find_update(
            reference, is_new=True
        )
        if waiting and waiting.new and waiting.step in _PENDING:
            try:
                check_not_cancelled(waiting.new.id, self.registry)
            except UpdateCancelled:  # the old container was just stopped, or the successor removed
                await waiting.finished.wait()
        for update in self.dropped.values():
            if update.new and update.new.id == reference:
                old = self.registry.get(update.old.id)
                created = await self._create(old, update.request, update.options, update.user_agent)
                if renewed := self.waiting.get(old.id):
                    renewed.step = ComposeStep.LISTED
                self.aliases = {
                    alias: target
                    for alias, target in self.aliases.items()
                    if target in self.registry
                }
                self.aliases[reference] = created.id
                return created.id
        return reference

    def record_attach(self, reference: str, agent: str) -> None:
        """Record that Compose attaches to a container which it believes to have removed."""
        update = self._find_update(reference, is_new=False)
        if update and update.user_agent == agent and update.step is ComposeStep.RENAMED:
            update.is_attached = True

    async def recreate_attached(self, project: str, agent: str) -> None:
        """Recreate the containers to which Compose has attached, and wait for the result.

        Raises an update's failure if its old container still exists.
        """
        attached = [update for update in self._list_waiting(project, agent) if update.is_attached]
        for update in attached:
            update.step = ComposeStep.STARTED
            update.started.set()
        for update in attached:
            await update.finished.wait()
            if update.failure is not None and update.old.id in self.registry:
                raise update.failure

    async def _recreate(
        self, old: Container, hidden: Container, request: CreateRequest, platform: str | None
    ) -> None:
        """Replace a container by an unstarted one, as Docker would have done."""
        temp_name = f"{shorten_id(hidden.id)}_{old.name}"
        created = await self.replacer.creator.create(request, name=temp_name, platform=platform)
        with suppress(NotModified):
            await self.replacer.stopper.stop(old.id)
        await self.replacer.remover.remove(old.id, force=True)  # with the hidden one
        await self.renamer.rename(created.id, old.name)

    async def _await_start(self, update: WaitingUpdate, new: Container) -> None:
        """Hold the update until Compose's start.

        Raises UpdateCancelled if the update is cancelled, and Conflict after `IDLE_TIMEOUT_S`
        without a Compose call, or after `MAX_WAIT_S`.
        """
        deadline_s = time.monotonic() + MAX_WAIT_S
        while not update.started.is_set():
            check_not_cancelled(new.id, self.registry)
            now_s = time.monotonic()
            if update.cancel_reason:
                raise UpdateCancelled(update.cancel_reason)
            is_idle = not update.open_calls and now_s > update.last_call_s + IDLE_TIMEOUT_S
            if is_idle or now_s > deadline_s:
                raise Conflict("Docker Compose didn't start the new container")
            with suppress(TimeoutError):
                async with asyncio.timeout(_POLL_INTERVAL_S):
                    await update.started.wait()

    def skip_call(self, step: ComposeStep, reference: str, agent: str, new_name: str = "") -> bool:
        """Return whether to skip this stop, removal or rename as Compose's expected next call.

        If so, advances the update's step.
        """
        update = self._find_update(reference, is_new=step is ComposeStep.RENAMED)
        if update is None or update.user_agent != agent or update.step != step - 1:
            return False
        if update.new is None or update.cancel_reason:
            return False
        if step is ComposeStep.RENAMED and new_name.removeprefix("/") != update.old.name:
            return False
        update.step = step
        return True

    def list_pending(self, project: str, agent: str) -> Mapping[ContainerId, Container]:
        """Return the successors that Compose has yet to start, by the old containers' ids.

        Only uncancelled updates by the user agent `agent` count. Includes dropped successors, and
        forgets those whose old container is gone.
        """
        for old_id in [old_id for old_id in self.dropped if old_id not in self.registry]:
            del self.dropped[old_id]
        successors = {}
        for update in (*self.dropped.values(), *self.waiting.values()):
            is_match = update.user_agent == agent and update.old.project == project
            if is_match and update.new and update.step in _PENDING and not update.cancel_reason:
                successors[update.old.id] = update.new
        return successors

    def list_in_progress(self, project: str) -> list[Container]:
        """Return the containers that a command's update is about to replace, whoever waits for it.

        An `up` whose file matches such a container must not treat it as up to date. Omits automatic
        updates and those that Compose has yet to start.
        """
        in_progress = []
        for counterpart in self.registry.list_hidden():
            old = self.registry.find(counterpart.replacement_state.other)
            if (
                old is None
                or old.project != project
                or counterpart.replacement_state.role in {ROLE_RETIRED, ROLE_REVERTED}
            ):
                continue
            update = self.waiting.get(old.id)
            change = self.replacer.histories.find_change(old)
            is_automatic = change is not None and change.Command == AUTO_UPDATE
            if not is_automatic and (update is None or update.step is ComposeStep.STARTED):
                in_progress.append(old)
        return in_progress

    def record_listed(self, project: str, agent: str) -> None:
        """Record that Compose has listed the containers to start."""
        for update in self._list_waiting(project, agent):
            if update.step is ComposeStep.RENAMED:
                update.step = ComposeStep.LISTED

    async def start(self, reference: str, agent: str) -> bool:
        """Run a successor's update, and return whether the update started the successor.

        Returns False for other containers, and for the successor of a stopped container, which
        only takes over its name. Raises ReplaceFailed or UpdateCancelled after an undo, and then
        also cancels the other updates of the same `up`.
        """
        update = self._find_update(reference, is_new=True)
        if update is None or update.user_agent != agent or update.step < ComposeStep.RENAMED:
            return False
        if not update.cancel_reason:
            update.step = ComposeStep.STARTED
            update.started.set()
        await update.finished.wait()
        if update.failure is not None:
            await self._cancel_siblings(update)
            raise update.failure
        return update.old.state.running

    async def _cancel_siblings(self, failed: WaitingUpdate) -> None:
        """Undo the updates that wait for the same `up`, which exits at its first failure."""
        updates = self._list_waiting(failed.old.project, failed.user_agent)
        siblings = [update for update in updates if update.step is ComposeStep.LISTED]
        for sibling in siblings:
            sibling.cancel_reason = (
                sibling.cancel_reason or f"the update of {failed.old.name} failed"
            )
        for sibling in siblings:
            await sibling.finished.wait()

    @contextmanager
    def tracking_call(self, project: str | None, agent: str) -> Iterator[None]:
        """Suspend the idle timeout of a project's updates (None: all) during a Compose call."""
        updates = self._list_waiting(project, agent)
        for update in updates:
            update.open_calls += 1
        try:
            yield
        finally:
            for update in updates:
                update.open_calls -= 1
                update.last_call_s = time.monotonic()

    def find_project(self, reference: str) -> str:
        """Return a container's project, or "" if it has none or the reference matches nothing."""
        container = self._find_container(reference)
        return container.project if container else ""

    def _list_waiting(self, project: str | None, agent: str) -> list[WaitingUpdate]:
        """Return this user agent's updates in a project (None: in all projects)."""
        return [
            update
            for update in self.waiting.values()
            if update.user_agent == agent and project in {None, update.old.project}
        ]

    def _find_update(self, reference: str, *, is_new: bool) -> WaitingUpdate | None:
        """Return the waiting update whose new (`is_new`) or old container is `reference`."""
        container = self._find_container(reference)
        for update in self.waiting.values():
            candidate = update.new if is_new else update.old
            if container and candidate and container.id == candidate.id:
                return update
        return None

    def _find_container(self, reference: str) -> Container | None:
        """Return the container, or None if the reference is unknown, invalid or ambiguous."""
        try:
            return self.registry.find(reference)
        except SampanError:  # the real handler reports the invalid name
            return None


def is_rolling_requested(labels: Mapping[str, str]) -> bool:
    """Return whether the labels explicitly set `update.order=rolling`."""
    return labels.get(f"{UPDATE_SETTING}order") == "rolling"


def _make_in_progress_error(name: str) -> Conflict:
    return Conflict(
        f"an update of {name} is still running, and continues in the background: try again when "
        "it has finished"
    )


def _read_policy(request: CreateRequest) -> ReplacePolicy:
    return read_policy(read_labels(request.Labels))


def _list_shared(host: HostSettings) -> set[str]:
    """Return the containers whose namespaces or volumes these settings share."""
    names = {parse_container_mode(mode) for mode in (host.NetworkMode, host.IpcMode, host.PidMode)}
    names.update(text.partition(":")[0] for text in host.VolumesFrom or ())
    return {name for name in names if name}


def _list_writable_sources(container: Container) -> set[str]:
    """Return the volume names and bind sources that the container can write, except sockets."""
    sources = {point.name or point.source for point in container.mounts if point.rw}
    return {source for source in sources if source and not source.endswith(".sock")}
