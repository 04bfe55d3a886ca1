"""Replace a container by a new one, which gets its name; or leave the old one as it was.

    rolling     create -> start beside the old one -> ready -> COMMIT -> drain -> remove the old one
    stop-first  create -> stop the old one -> start -> ready -> COMMIT -> remove the old one

The records are the journal. Before the commit (handover.py) the new container has a `succession`,
after it the old one; either way that container is hidden from lists and is the one to be removed.
So `recover` needs nothing else to undo or complete what a killed daemon began. A replacement goes
on when its caller is cancelled.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial

import msgspec
from msgspec import Struct, field
from msgspec.structs import replace

from sampan.engine.containers import record
from sampan.engine.containers.create.create import Creator, PlannedContainer
from sampan.engine.containers.io.logs import LogReading, LogSelection
from sampan.engine.containers.record import Container, Succession
from sampan.engine.containers.run.remove import RemovalInProgress, Remover
from sampan.engine.containers.run.start import ContainerStarter
from sampan.engine.containers.run.stop import Stopper
from sampan.engine.containers.verb import ContainerVerb
from sampan.engine.replacement.handover import ContainerHandover
from sampan.engine.replacement.policy import ReplacePolicy, explain_stop_first, read_policy
from sampan.engine.replacement.readiness import ReadinessWatch, count_sockets
from sampan.errors import Conflict, NotFound, NotModified, SampanError, Unsupported
from sampan.lib.ids import ContainerId, short
from sampan.lib.labels import TASK_LABEL, read_labels
from sampan.lib.log import fields
from sampan.wire.containers import CreateRequest

log = logging.getLogger(__name__)

LOG_LINES = 20
UNDO_S = 10.0  # that a starting daemon waits for an undo, before it serves clients

# Hears of each stage, with its container and a detail, and may hold the replacement up:
# "created" (why it is stop-first), "started", "switched", "stopping" (the old container).
StageListener = Callable[[str, Container, str], Awaitable[None]]


class ReplaceFailed(Conflict):
    def __init__(self, name: str, reason: str, log_lines: list[str]) -> None:
        lines = "".join(f"\n  {line}" for line in log_lines)
        told = f"; its last log lines:{lines}" if lines else ""
        super().__init__(f"the update of {name} was undone: {reason}{told}")
        self.reason, self.log_lines = reason, log_lines


async def _ignore_stage(_stage: str, _container: Container, _detail: str) -> None:
    return


class ReplaceOptions(Struct, frozen=True):
    """`image_id` stands in for the request's image, whose name the container still shows."""

    platform: str | None = None
    image_id: str = ""
    renew_volumes: bool = False  # don't carry anonymous volumes over
    stop_timeout_s: int | None = None
    listener: StageListener = _ignore_stage


_USUAL = ReplaceOptions()


class Replacer(ContainerVerb, kw_only=True):
    creator: Creator
    starter: ContainerStarter
    stopper: Stopper
    remover: Remover
    logs: LogReading
    watch: ReadinessWatch
    handover: ContainerHandover
    _busy: set[ContainerId] = field(default_factory=set)

    async def replace(
        self, text: str, request: CreateRequest, options: ReplaceOptions = _USUAL
    ) -> Container:
        """Replace a container and return the new one, which runs if the old one did.

        Raises ReplaceFailed after an undo, and the errors of a creation before any change.
        """
        old = await self.stopper.wait_settled(text)
        if old.auto_remove or TASK_LABEL in old.own_labels:
            raise Unsupported(f"{old.name} can't be replaced: it is a task, or removes itself")
        if old.id in self._busy or old.succession is not None:
            raise Conflict(f"container {old.name} is already being replaced")
        self._busy.add(old.id)
        outcome: list[Container | Exception] = []

        async def run() -> None:
            try:
                outcome.append(await self._replace(old, request, options))
            except Exception as error:  # noqa: BLE001 - the caller may be gone
                log.warning(fields("container.not_replaced", id=old.id, why=error))
                outcome.append(error)
            finally:
                self._busy.discard(old.id)

        await asyncio.shield(self.background.spawn(run(), what=f"replace {old.id}"))
        if isinstance(outcome[0], Exception):
            raise outcome[0]
        return outcome[0]

    async def _replace(
        self, old: Container, request: CreateRequest, options: ReplaceOptions
    ) -> Container:
        policy = read_policy(read_labels(request.Labels))
        new, why = await self._create(old, request, policy, options)
        try:
            await options.listener("created", new, why)
            if old.state.running:
                await self._try_out(old, new, policy, options)
            heir = await self.handover.commit(old.id, new.id, policy.drain_s)
        except Exception as error:
            lines = await self._read_last_lines(new)
            await self._undo(new)
            if not isinstance(error, SampanError):
                raise
            raise ReplaceFailed(old.name, error.message, lines) from error
        log.info(fields("container.replaced", id=old.id, by=heir.id, stop_first=why))
        await options.listener("switched", heir, "")
        if retired := self.registry.find(old.id):
            await self._retire(retired, options)
        return heir

    async def _create(
        self, old: Container, request: CreateRequest, policy: ReplacePolicy, options: ReplaceOptions
    ) -> tuple[Container, str]:
        """Create the hidden successor; also return why it can't start beside the old container."""
        planned = await self.creator.plan(
            msgspec.structs.replace(request, Image=options.image_id or request.Image),
            name=f"{short(old.id)}_{old.name}",
            platform=options.platform,
        )
        if not options.renew_volumes:
            planned = _inherit_volumes(planned, old)
        new = replace(
            planned.container,
            config=msgspec.structs.replace(planned.container.config, Image=request.Image),
            mounts=tuple(plan.point for plan in planned.mounts),
        )
        why = explain_stop_first(old, new, policy, self.registry.list())
        if self.handover.networking.service.needs_link_rules and self._list_linking(old):
            why = why or "the firewall's rules for its links name its address"
        role = record.BESIDE if not why else record.AFTER if old.state.running else record.UNSTARTED
        new = replace(new, succession=Succession(role, old.id, old.name))
        self.events.hidden.add(new.id)
        try:
            await self.creator.make_all([replace(planned, container=new)])
        except BaseException:
            self.events.hidden.discard(new.id)
            raise
        return self.registry.get(new.id), why

    async def _try_out(
        self, old: Container, new: Container, policy: ReplacePolicy, options: ReplaceOptions
    ) -> None:
        """Start the successor, after stopping the old container if need be; wait until ready."""
        assert new.succession is not None
        listened = (await self.workers.run(count_sockets, old.state.pid)).listening
        if not new.succession.is_beside:
            await self._stop(old, options)
        ended = self.live.wait_for_exit(new.id)
        try:
            await self.starter.start(new.id)
            await options.listener("started", new, "")
            await self.watch.await_ready(new, ended, listened, policy)
        finally:
            ended.cancel()

    async def _stop(self, old: Container, options: ReplaceOptions) -> None:
        if old.state.status == "running":
            await options.listener("stopping", old, "")
        with suppress(NotModified, NotFound):
            await self.stopper.stop(old.id, options.stop_timeout_s)

    async def _read_last_lines(self, container: Container) -> list[str]:
        lines: list[str] = []
        with suppress(SampanError, OSError):  # its log driver keeps nothing
            async for batch in self.logs.records(container, LogSelection(tail=LOG_LINES)):
                lines += [one.log.rstrip()[:500] for one in batch]
        return lines

    async def _undo(self, new: Container) -> None:
        """Remove a successor that didn't take over, and start the container that made room."""
        assert new.succession is not None
        with suppress(NotModified, NotFound):
            await self.stopper.stop(new.id, 0)
        try:
            old = self.registry.find(new.succession.other)
            if new.succession.role == record.AFTER and old and old.state.manually_stopped:
                with suppress(NotFound):  # a killed daemon may have left its stop unfinished
                    await self.stopper.restart(old.id)
        finally:
            is_used = new.succession.other in self.registry  # else inherited volumes would go too
            with suppress(NotFound, RemovalInProgress):
                await self.remover.remove(new.id, force=True, volumes=is_used)
            self.events.hidden.discard(new.id)

    async def _retire(self, old: Container, options: ReplaceOptions = _USUAL) -> None:
        """Move the links to a replaced container, let its connections end, and remove it."""
        assert old.succession is not None
        if heir := self.registry.find(old.succession.other):
            for parent in self._list_linking(old):
                with suppress(NotFound):
                    await self.registry.update(parent.id, partial(_relink, old=old.id, new=heir.id))
            await self.starter.bundles.refresh_parents(heir)
        if old.state.pid:
            await self.watch.await_drained(old)
        await self._stop(old, options)
        with suppress(NotFound, RemovalInProgress):
            await self.remover.remove(old.id, force=True)

    def _list_linking(self, target: Container) -> list[Container]:
        linking = self.registry.linking()
        return [one for one in linking if any(to.container_id == target.id for to in one.links)]

    async def recover(self) -> None:
        """Undo the replacements that an earlier daemon didn't commit, and complete the others."""
        undoing = []
        for one in self.registry.list():
            if one.succession is None:
                continue
            if one.succession.role == record.RETIRED:
                self.background.spawn(self._retire(one), what=f"retire {one.id}")
            else:
                self.events.hidden.add(one.id)
                undoing.append(self.background.spawn(self._undo(one), what=f"undo {one.id}"))
        if undoing:
            await asyncio.wait(undoing, timeout=UNDO_S)


def _inherit_volumes(planned: PlannedContainer, old: Container) -> PlannedContainer:
    """Put the old container's volumes in the place of new anonymous ones."""
    names = {point.destination: point.name for point in old.mounts if point.type == "volume"}
    mounts = [
        replace(plan, point=replace(plan.point, name=names.get(plan.point.destination, "")))
        if plan.point.type == "volume" and not plan.point.name
        else plan
        for plan in planned.mounts
    ]
    return replace(planned, mounts=mounts)


def _relink(parent: Container, *, old: ContainerId, new: ContainerId) -> Container:
    links = (replace(to, container_id=new) if to.container_id == old else to for to in parent.links)
    return replace(parent, links=tuple(links))
