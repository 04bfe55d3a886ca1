"""Update the running replicas of one service, one at a time, through engine/updates.

The step finishes when the last replica has switched. Its old container drains in the background.
"""

import asyncio
from contextlib import AsyncExitStack
from functools import cached_property

from msgspec.structs import replace

from sampan.deploys.model import CancelMode, ChangeCancelled
from sampan.engine.containers.record import Container
from sampan.engine.containers.run.dependencies import get_namespace_owner, is_reconnecting
from sampan.engine.deploys.containers import get_template
from sampan.engine.deploys.journal import ChangeJournal
from sampan.engine.deploys.throttle import ReplacementThrottle
from sampan.engine.deploys.units import SharingUnit
from sampan.engine.updates.readiness import UpdateCancelled
from sampan.engine.updates.replacer import Replacer
from sampan.errors import SampanError
from sampan.wire.extensions.egress import describe_egress_loss
from sampan.wire.extensions.labels import EGRESS, read_labels
from sampan.wire.projects.deploys import TargetAction, TargetContainer

RECONNECT_TIMEOUT_S = 120.0  # for a container whose network namespace owner has just been replaced
_STAGE_TEXTS = {
    "started": "Waiting",
    "waiting": "Waiting",
    "ready": "Ready",
    "switched": "Switched",
}


class ServiceReplacement:
    def __init__(
        self,
        unit: SharingUnit,
        replacer: Replacer,
        journal: ChangeJournal,
        throttle: ReplacementThrottle,
    ) -> None:
        self._unit = unit
        self._run = unit.run
        self._service = unit.owner
        self._containers = unit.containers
        self._registry = unit.containers.registry
        self._conditions = unit.conditions
        self._hooks = unit.hooks
        self._replacer = replacer
        self._journal = journal
        self._throttle = throttle
        self._members = unit.owner.list_containers_with(TargetAction.REPLACE)

    async def replace_all(self) -> None:
        """Replace the outdated replicas, one at a time, after recovering from an earlier attempt.

        A new container that the update left unstarted is started and checked, with its hooks and
        sharers, unless the change is aborted. Automatic updates are throttled. Raises as
        `Replacer.replace` does.
        """
        retirement = None
        await self.recover()
        for member in self._members:
            if retirement:  # only one replica at a time has two containers
                async with self._run.interruptible():
                    await asyncio.wait([retirement])
            if self._containers.find_old(member):
                async with AsyncExitStack() as stack:
                    if self._run.intent.digest:
                        async with self._run.interruptible():
                            await stack.enter_async_context(self._throttle.acquire(member.Id))
                    retirement = await self._replace(member)
            new = self._containers.get_installed(member)
            if not new.state.started_ns and self._run.progress.cancel is not CancelMode.ABORT:
                # The old container wasn't running, so the update didn't start the new one.
                await self._containers.start(new)
                await self._hooks.run(self._run, new, self._service.Hooks.PostStart)
                await self._unit.stop_old()
                await self._unit.start_new(new)
                await self._conditions.await_ready(self._run, new)
        await self._unit.finish_or_undo()

    async def recover(self) -> None:
        """Clean up after an undone or interrupted update.

        Finishes or undoes the replacement of the sharers. If no replica of an exclusive service was
        replaced, starts the old replicas again, unless the change is aborted.
        """
        for member in self._members:
            await self._containers.await_earlier_update(member)
        await self._unit.finish_or_undo()
        replicas = [old for old in map(self._containers.find_old, self._members) if old]
        is_all_old = len(replicas) == len(self._members)
        if (
            self._service.IsExclusive
            and is_all_old
            and self._run.progress.cancel is not CancelMode.ABORT
        ):
            for old in replicas:
                await self._containers.start(old)

    async def _prepare(self, member: TargetContainer) -> Container:
        """Return the old container, once it is in the state that the update expects.

        First waits up to `RECONNECT_TIMEOUT_S` for it to join its owner's namespaces. A later
        replica of an exclusive service is then returned at once. Aborts the change if a user has
        stopped the container. In a resumed change, starts the container. For an exclusive service,
        stops the other replicas. Raises ChangeCancelled if the change is cancelled or has failed.
        """
        run = self._run
        await self._containers.live.starts.wait_until(
            lambda: self._is_connected(member), RECONNECT_TIMEOUT_S
        )
        is_stopped_for_update = self._service.IsExclusive and member is not self._members[0]
        old = self._registry.get(member.Id)
        if is_stopped_for_update:
            return old
        if old.state.manually_stopped and not old.state.running:
            await run.cancel(CancelMode.ABORT, f"{old.name} was stopped")
        run.check_not_cancelled(is_update=True)
        if run.is_resumed:
            await self._journal.record_retry(run.intent, old)
            # After a reboot, only a running container gives the update something to return to.
            await self._containers.start(old)
        for replica in self._members[1:] if self._service.IsExclusive else ():
            await self._containers.stop(run, self._containers.get_current(replica), self._service)
        return old

    def _is_connected(self, member: TargetContainer) -> bool:
        """Return whether a container has its own namespaces, or has joined those of its owner."""
        container = self._registry.get(member.Id)
        owner = get_namespace_owner(container.host)
        return not owner or (
            self._registry.find(owner) is not None and not is_reconnecting(container)
        )

    async def _replace(self, member: TargetContainer) -> asyncio.Task[None]:
        """Update one replica in a background task, and wait until the new container takes over.

        Returns the task, which then drains and removes the old container. An error after the switch
        only causes a warning. An automatic update publishes an `auto_update` event. An error before
        the switch is raised. The task is also added to the run's `drain_tasks`.
        """
        run = self._run
        old = await self._prepare(member)
        template = get_template(member)
        rollback = run.intent.entry.Rollback
        if rollback and rollback.IsAutomatic:  # a client warns before its own rollback
            allowlist = read_labels(template.Config.Labels).get(EGRESS)
            if loss := describe_egress_loss(old.control_labels.get(EGRESS), allowlist):
                run.warn(f"{member.Name} is rolled back, and {loss}")
        switched = asyncio.Future[None]()

        async def on_stage(stage: str, container: Container, detail: str) -> None:
            try:
                await self._handle_stage(member, stage, container, detail)
            except ChangeCancelled as error:
                raise UpdateCancelled(error.message) from error
            if stage == "switched" and not switched.done():
                switched.set_result(None)

        options = replace(
            self._containers.make_options(run, template),
            listener=on_stage,
            is_prepared=bool(self._service.Hooks.PreStart),
            stop_first="other containers share its namespaces or volumes"
            if self._has_sharers
            else "",
            before_undo=self._unit.remove_new,
        )

        async def update() -> None:
            try:
                with run.reporting(member.Name, "Replacing", "Replaced"):
                    request = self._containers.resolve_request(run, template)
                    await self._replacer.replace(old.id, request, options)
            except Exception as error:  # noqa: BLE001 - the step raises it
                if switched.done():
                    run.warn(f"the old container of {member.Name} was not removed: {error}")
                else:
                    switched.set_exception(error)

        retirement = self._containers.background.spawn(update(), what=f"update {member.Name}")
        run.drain_tasks.append(retirement)
        await switched
        if digest := run.intent.digest:
            attributes = {"previous": old.image_id, "previous_image": old.image_name}
            new = self._registry.find(member.Name)
            self._containers.publish(new, "auto_update", digest=digest, **attributes)
        return retirement

    @cached_property
    def _has_sharers(self) -> bool:
        return bool(self._unit.list_sharers())

    async def _handle_stage(
        self, member: TargetContainer, stage: str, container: Container, detail: str
    ) -> None:
        """Report a stage of an update, and do its work: copy files, run hooks, switch sharers.

        Saves a stop-first order in the progress. A failed `pre_stop` hook or a killed old container
        is only a warning. Raises UpdateCancelled if the change is ended before the switch.
        """
        run = self._run
        if text := _STAGE_TEXTS.get(stage):
            run.report(member.Name, f"{text}: {detail}" if detail else text)
        match stage:
            case "created":
                await self._containers.copy_files(container, get_template(member))
                if detail:
                    run.report(member.Name, f"Stopping first: {detail}")
                if not container.replacement_state.is_start_first:
                    run.progress.stopped_first.add(member.Id)
                    await run.save()
            case "stopping":
                try:
                    await self._hooks.run(self._run, container, self._service.Hooks.PreStop)
                except SampanError as error:
                    run.report(member.Name, "Warning", "warning", error.message)
                if not container.replacement:  # it has not been replaced, so it can keep serving
                    run.check_not_discarded()
                await self._unit.stop_old()
            case "started":
                await self._hooks.run(self._run, container, self._service.Hooks.PostStart)
                await self._unit.start_new(container)
            case "ready":
                await self._unit.check_new()
            case "warning":
                run.warn(detail)
            case "killed":
                run.warn(_explain_kill(container))
        # `down` has listed the old container, and would not remove a new one.
        if stage in {"created", "ready"} and run.progress.cancel in {
            CancelMode.ABORT,
            CancelMode.DISCARD,
        }:
            raise UpdateCancelled(run.progress.cancel_reason)


def _explain_kill(old: Container) -> str:
    """Return the warning for an old container that ignored its stop signal.

    It advises `init: true` or, if the container has an init, a longer `stop_grace_period`.
    """
    advice = "raise `stop_grace_period` if it needs more time"
    if not old.host.Init:
        advice = "set `init: true` if the program does not handle the signal"
    return (
        f"the old container of {old.display_name} did not exit at its stop signal "
        f"and was killed: {advice}"
    )
