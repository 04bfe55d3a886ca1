"""Replace a container by a new one, which gets its name; or leave the old one unchanged.

    rolling     create -> start beside the old one -> ready -> COMMIT -> drain -> remove the old one
    stop-first  create -> finish requests -> stop the old one -> snapshot -> start behind a gate
                -> ready -> open the gate -> COMMIT -> remove the old one

The records are the journal. Before the commit (cutover.py) the new container has a `replacement`,
after it the old one; either way that container is hidden from lists and is the one to be removed.
So `recover` needs nothing else to undo or complete what a killed daemon began. A replacement
continues when its caller is cancelled.
"""

import asyncio
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Sequence
from contextlib import ExitStack, asynccontextmanager, suppress
from functools import partial

from msgspec import Struct
from msgspec.structs import replace

from sampan.engine.causes import caused_by
from sampan.engine.containers import record
from sampan.engine.containers.create.create import Creator, PlannedContainer
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container, ReplacementState
from sampan.engine.containers.run.dependencies import find_network_owner
from sampan.engine.containers.run.remove import Remover
from sampan.engine.containers.run.start import ContainerStarter
from sampan.engine.containers.run.stop import Stopper
from sampan.engine.containers.update_policy import explain_stop_first, read_policy
from sampan.engine.definitions.containers import describe_mount, plan_from_definition
from sampan.engine.definitions.model import ContainerDefinition
from sampan.engine.domains.replicas import has_listener
from sampan.engine.updates.cutover import ContainerCutover
from sampan.engine.updates.data import UpdateData
from sampan.engine.updates.gate import UpdateGate
from sampan.engine.updates.history.histories import ProjectHistories
from sampan.engine.updates.lost_devices import check_devices
from sampan.engine.updates.lost_sources import check_sources
from sampan.engine.updates.readiness import (
    NO_BASELINE,
    ReadinessWatch,
    UpdateCancelled,
    check_not_cancelled,
    describe_ready,
    describe_worse_answer,
    list_successful,
    make_rollback_baseline,
)
from sampan.engine.updates.retirement import Retirement, StageListener, StopOptions, ignore_stage
from sampan.engine.updates.running_requests import RunningRequests
from sampan.engine.updates.undo import UpdateUndo
from sampan.errors import (
    Conflict,
    NotFound,
    NotModified,
    SampanError,
    SystemFailed,
    Unavailable,
    Unsupported,
)
from sampan.lib.concurrency.failpoints import StoppingPoint, pass_point
from sampan.lib.ids import ContainerId, shorten_id
from sampan.lib.log import fields
from sampan.linux.net.listeners import list_listening_ports
from sampan.wire.containers import CreateRequest
from sampan.wire.extensions.labels import read_labels
from sampan.wire.projects.replacement import InjectedFile

log = logging.getLogger(__name__)

# How long a starting daemon waits for an undo before it serves clients.
STARTUP_UNDO_TIMEOUT_S = 10.0


class AlreadyReplacing(Conflict):
    """Another update of the container is under way."""


class ReplaceOptions(Struct, frozen=True):
    """`image_id` overrides the request's image, whose name the container still shows."""

    platform: str | None = None
    image_id: str = ""
    renew_volumes: bool = False  # don't inherit anonymous volumes
    stop_timeout_s: int | None = None
    listener: StageListener = ignore_stage
    files: Sequence[InjectedFile] = ()
    is_prepared: bool = False  # by a `pre_start` hook
    stop_first: str = ""  # the caller's reason why the two containers can't run side by side
    before_undo: Callable[[], Awaitable[None]] | None = None  # must not raise

    @property
    def for_stop(self) -> StopOptions:
        return StopOptions(self.stop_timeout_s, self.listener)


_DEFAULT_OPTIONS = ReplaceOptions()


class Replacer(ContainerOperation, kw_only=True):
    """Replaces containers. Each container has at most one successor that has not switched yet."""

    creator: Creator
    starter: ContainerStarter
    stopper: Stopper
    remover: Remover
    undoer: UpdateUndo
    retirement: Retirement
    data: UpdateData
    histories: ProjectHistories
    watch: ReadinessWatch
    cutover: ContainerCutover
    gate: UpdateGate
    requests: RunningRequests

    async def replace(
        self, reference: str, request: CreateRequest, options: ReplaceOptions = _DEFAULT_OPTIONS
    ) -> Container:
        """Replace a container and return the new one, which runs if the old one did.

        Raises AlreadyReplacing during another update, Unsupported for swarm tasks and one-off
        containers, and any error of the creation. After an undo, raises ReplaceFailed or
        UpdateCancelled. The replacement continues if the caller is cancelled.
        """
        await self.claims.admit(self.registry.get(reference))
        old = await self.stopper.get_after_start(reference)
        if old.replacement or old.id in self.claims.users.list_updating():
            raise AlreadyReplacing(f"container {old.name} is already being replaced")
        if not old.kind.is_updated:
            raise Unsupported(
                f"{old.name} can't be replaced: it is a swarm task or a one-off container"
            )
        updating = ExitStack()
        updating.enter_context(self.claims.users.mark_updating(old))
        outcome: list[Container | Exception] = []

        async def run() -> None:
            try:
                with updating:
                    outcome.append(await self._replace(old, request, options))
            except Exception as error:  # noqa: BLE001 - the caller may be gone
                log.warning(fields("container.not_replaced", id=old.id, why=error))
                outcome.append(error)

        await asyncio.shield(self.background.spawn(run(), what=f"replace {old.id}"))
        if isinstance(outcome[0], Exception):
            raise outcome[0]
        return outcome[0]

    async def _replace(
        self, old: Container, request: CreateRequest, options: ReplaceOptions
    ) -> Container:
        """Create the successor, start it if the old container runs, and complete or undo."""
        new, reason = await self._create(old, request, options)

        async def start() -> None:
            await pass_point(StoppingPoint.CREATED)
            await options.listener("created", new, reason if old.state.running else "")
            if old.state.running:
                await self._start(old, new, options)

        return await self._complete_or_undo(new, start, options)

    async def _complete_or_undo(
        self, new: Container, start: Callable[[], Awaitable[None]] | None, options: ReplaceOptions
    ) -> Container:
        """Run `start`, wait for readiness, switch to the successor, and remove the old container.

        A failure before the switch undoes the update and raises ReplaceFailed or UpdateCancelled.
        During engine shutdown, raises Unavailable and leaves the update to the next daemon.
        """
        old_id = new.replacement_state.other
        try:
            if start:
                await start()
            if new.replacement_state.role != record.ROLE_UNSTARTED:
                await self._await_ready(self.registry.get(new.id), options)
                # Open the gate before the commit, so that no crash leaves it closed.
                if not new.replacement_state.is_start_first:
                    await self.gate.open(self.registry.get(new.id))
            else:  # a user's start may be in progress
                await self.stopper.get_after_start(old_id)
            await pass_point(StoppingPoint.COMMITTING)
            successor = await self.cutover.commit(
                old_id, new.id, read_policy(new.control_labels).drain_s
            )
        except Exception as error:
            if any(map(self.is_stopping_for_shutdown, (old_id, new.id))):
                raise Unavailable(
                    "the engine is shutting down; it will finish or undo the update when it "
                    "starts again"
                ) from error
            if not isinstance(error, SampanError | OSError):
                log.exception("update interrupted id=%s", old_id)
            reason = SystemFailed(error).message if isinstance(error, OSError) else str(error)
            is_cancelled = isinstance(error, UpdateCancelled)
            if options.before_undo:
                await options.before_undo()
            undo = self.undoer.undo(new, reason or repr(error), is_cancelled=is_cancelled)
            raise await undo from error
        log.info(
            fields(
                "container.replaced", id=old_id, by=successor.id, role=new.replacement_state.role
            )
        )
        await options.listener("switched", successor, "")
        await pass_point(StoppingPoint.SWITCHED)
        if retired := self.registry.find(old_id):
            await self.retirement.retire(retired, options.for_stop)
        return successor

    async def discard(self, new: Container) -> None:
        """Kill a successor unless it has switched, so that its update is undone at once."""
        with suppress(NotFound, NotModified):
            async with self.registry.lock_with_timeout(new.id):  # the cutover holds this lock
                if self.registry.get(new.id).replacement is None:
                    return
                await self.registry.update_best_effort(new.id, _mark_discarded)
            self.live.starts.wake_waiters()
            await self.stopper.stop(new.id, 0, "KILL")

    def is_stopping_for_shutdown(self, identifier: ContainerId) -> bool:
        """Return whether the engine is stopping the container in order to exit."""
        restarts = self.stopper.restarts
        return restarts.is_suspended(identifier) and not restarts.will_restart(identifier)

    async def plan(
        self, old: Container, request: CreateRequest, options: ReplaceOptions = _DEFAULT_OPTIONS
    ) -> tuple[PlannedContainer, str]:
        """Plan a successor; also return why it can't start beside the old container, or ""."""
        policy = read_policy(read_labels(request.Labels))
        definition = ContainerDefinition(
            Name=f"{shorten_id(old.id)}_{old.name}",
            ImageId=options.image_id,
            Request=request,
            Mounts=[] if options.renew_volumes else list(map(describe_mount, old.mounts)),
            Files=list(options.files),
        )
        planned = await plan_from_definition(self.creator, definition, options.platform)
        new = planned.container
        has_shared_data = await self.claims.users.has_shared_data(old, new)
        others = self.registry.list_all()
        reason = explain_stop_first(old, new, policy, others, has_shared_data=has_shared_data)
        if self.cutover.networking.service.needs_link_rules and self.retirement.list_link_parents(
            old
        ):
            reason = reason or "the firewall rules for its links refer to its address"
        return planned, reason or options.stop_first

    async def _create(
        self, old: Container, request: CreateRequest, options: ReplaceOptions
    ) -> tuple[Container, str]:
        """Create the hidden successor; also return why it can't start beside the old container.

        Its events are withheld. Raises Conflict if a mounted file or a device is missing.
        """
        planned, reason = await self.plan(old, request, options)
        new = planned.container
        await self.workers.run(check_sources, old, new.mounts, with_directories=False)
        await self.workers.run(check_devices, old, new)
        stop_first_role = record.ROLE_STOP_FIRST if old.state.running else record.ROLE_UNSTARTED
        replacement = ReplacementState(
            stop_first_role if reason else record.ROLE_START_FIRST,
            old.id,
            old.name,
            snapshot=f"{self.histories.make_snapshot_prefix(old)}-{shorten_id(new.id)}",
            other_writers={},
            is_prepared=options.is_prepared,
        )
        await pass_point(StoppingPoint.PLANNED)
        new = replace(new, replacement=replacement, lineage="" if old.project else old.history_key)
        self.events.hidden_ids.add(new.id)
        try:
            await self.creator.create_all([replace(planned, container=new)])
        except BaseException:
            self.events.hidden_ids.discard(new.id)
            raise
        return self.registry.get(new.id), reason

    async def _await_earlier_versions(self, old: Container, new: Container) -> None:
        """Wait for the drain of the old container's predecessor, if it shares data with `new`."""
        if read_policy(new.control_labels).share_volumes:
            return
        for counterpart in self.registry.list_counterparts(old.id):
            if (
                counterpart.replacement_state.role == record.ROLE_RETIRED
                and await self.claims.users.has_shared_data(counterpart, new)
            ):
                await self.live.starts.wait_until(partial(self._has_exited, counterpart, new))

    def _has_exited(self, predecessor: Container, new: Container) -> bool:
        """Return whether the predecessor has exited. Raises UpdateCancelled."""
        check_not_cancelled(new.id, self.registry)
        return predecessor.id not in self.live.tasks

    async def _start(self, old: Container, new: Container, options: ReplaceOptions) -> None:
        """Start the successor; if needed, stop the old container and save its data first.

        Reports "started", and records in the successor the old container's ports and sites.
        """
        listening_ports = await self.workers.run(list_listening_ports, old.state.pid)
        shared_ports = await self._list_pid_sharer_ports(old, listening_ports)
        statuses = await self.watch.probe_old(self.registry.get(old.id), new)
        successful = () if self.histories.is_rolled_back(old) else list_successful(statuses)
        await self._await_earlier_versions(old, new)

        @asynccontextmanager
        async def stopped() -> AsyncIterator[None]:
            if not old.state.paused:
                await self.watch.await_unpaused(new)
            await self.requests.finish(old, read_policy(new.control_labels).drain_s)
            check_not_cancelled(new.id, self.registry)
            await self.retirement.stop(old, options.for_stop)
            await pass_point(StoppingPoint.STOPPED)
            yield

        if not new.replacement_state.is_start_first:
            await self.data.snapshot_stop_first(
                new, stopped(), lambda _: check_not_cancelled(new.id, self.registry)
            )
            shared_ports |= await self.watch.list_shared_ports(old)
        await self.watch.await_unpaused(new)
        await self.starter.start(new.id)
        await options.listener("started", new, "")
        mark = partial(
            _mark_started,
            ports=listening_ports,
            shared=shared_ports,
            sites=statuses,
            successful=successful,
        )
        await self.registry.update(new.id, mark)
        await pass_point(StoppingPoint.NEW_STARTED)

    async def _list_pid_sharer_ports(
        self, old: Container, listening_ports: frozenset[int]
    ) -> frozenset[int]:
        """Return the ports that sharers of a PID namespace serve in the old container's network.

        Such sharers stop with their owner, so their ports can't be seen afterwards.
        """
        ports = set()
        owner = find_network_owner(old, self.registry.find) or old
        for other in self.registry.list():
            if other.id == old.id or not other.host.PidMode.startswith("container:"):
                continue
            if (find_network_owner(other, self.registry.find) or other).id == owner.id:
                for port in listening_ports:
                    if await self.workers.run(has_listener, other, port):
                        ports.add(port)
        return frozenset(ports)

    async def _await_ready(self, new: Container, options: ReplaceOptions) -> None:
        """Wait for the successor, reporting the stages "waiting" and "ready". Raises Conflict."""
        report = partial(options.listener, "waiting", new)
        old = self.registry.find(new.replacement_state.other)
        baseline = NO_BASELINE
        if old and self.histories.is_rolled_back(old):
            baseline = make_rollback_baseline(old)
        try:
            result = await self.watch.await_ready(new, new, report, baseline=baseline)
        except Conflict as error:
            raise Conflict(f"the new container {error.message}") from error
        if result.is_worse:
            await options.listener("warning", new, describe_worse_answer(new, result))
        await options.listener("ready", new, describe_ready(result))

    async def recover(self) -> None:
        """Load the histories, and complete or undo an earlier daemon's replacements.

        The work runs in the background; only undos are awaited, for up to 10 s. A stop-first
        successor that only has to get ready continues: it may be migrating.
        """
        await self.histories.load()
        undo_tasks = []
        for container in self.registry.list_hidden():
            if container.replacement_state.role == record.ROLE_RETIRED:
                self.background.spawn(
                    _await_recovery(self.retirement.retire(container, StopOptions())),
                    what=f"retire {container.id}",
                )
                continue
            self.events.hidden_ids.add(container.id)
            if (
                container.replacement_state.role == record.ROLE_STOP_FIRST
                and container.replacement_state.listening_ports is not None
                and container.state.pid
            ):
                self.background.spawn(
                    _await_recovery(self._complete_or_undo(container, None, _DEFAULT_OPTIONS)),
                    what=container.name,
                )
            else:
                undo = self.undoer.undo(container, reason=None)
                undo_tasks.append(
                    self.background.spawn(_await_recovery(undo), what=f"undo {container.id}")
                )
        if undo_tasks:
            await asyncio.wait(undo_tasks, timeout=STARTUP_UNDO_TIMEOUT_S)


async def _await_recovery(work: Awaitable[object]) -> None:
    """Await recovery work, ignoring Conflict: the history and the recorder get the result."""
    with caused_by("the recovery of an update"), suppress(Conflict):
        await work


def _mark_started(
    new: Container,
    *,
    ports: frozenset[int],
    shared: frozenset[int],
    sites: Collection[str],
    successful: tuple[str, ...],
) -> Container:
    """Return the record with what the old container served; its own ports exclude `shared`."""
    replacement = replace(
        new.replacement_state,
        listening_ports=tuple(ports - shared),
        shared_ports=tuple(shared),
        healthy_sites=tuple(sites),
        successful_sites=successful,
    )
    return replace(new, replacement=replacement)


def _mark_discarded(new: Container) -> Container:
    return replace(new, replacement=replace(new.replacement_state, is_discarded=True))
