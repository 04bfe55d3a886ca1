"""Replace the containers that share an owner's namespaces or volumes, together with that owner.

    the old owner is about to stop   stop the old sharers
    the new owner has started        create and start the new sharers, under temporary names
    the new owner is ready           check the new sharers; the owner's COMMIT follows
    afterwards, and after a crash    keep the sharers that belong to the owner that remains

The owner's readiness check sees the ports of all containers in its network namespace.
"""

from contextlib import suppress

from msgspec import Struct
from msgspec.structs import replace

from sampan.deploys.model import CancelMode
from sampan.deploys.references import map_units
from sampan.engine.containers.record import Container
from sampan.engine.containers.run.rename import Renamer
from sampan.engine.deploys.change_run import ChangeRun
from sampan.engine.deploys.conditions import HEALTHY, ChangeConditions
from sampan.engine.deploys.containers import ChangeContainers, get_template
from sampan.engine.deploys.hooks import ChangeHooks
from sampan.engine.readiness.excerpts import FailureExcerpts, format_log_lines
from sampan.engine.updates.readiness import (
    ReadinessWatch,
)
from sampan.errors import Conflict, SampanError
from sampan.lib.ids import shorten_id
from sampan.wire.projects.deploys import TargetAction, TargetContainer, TargetService

MAX_RESTARTS = 2  # a sharer may have exited only because its owner was not ready yet


class SharingUnit(Struct, frozen=True):
    """The unit of the service `owner`. Most services have no sharers."""

    run: ChangeRun
    owner: TargetService
    containers: ChangeContainers
    conditions: ChangeConditions
    renamer: Renamer
    hooks: ChangeHooks
    watch: ReadinessWatch
    excerpts: FailureExcerpts

    def list_sharers(self) -> list[tuple[TargetService, TargetContainer]]:
        """Return each container that is replaced with the owner, together with its service."""
        units = map_units(self.run.target)
        return [
            (service, member)
            for service in self.run.target.Services
            if units.get(service.Name) == self.owner.Name
            for member in service.Containers
        ]

    def _make_temp_name(self, member: TargetContainer) -> str:
        """Return `SHORTID_NAME`, with the ID of the member's old container, or else the owner's."""
        return f"{shorten_id(member.Id or self.owner.Containers[0].Id)}_{member.Name}"

    def _find_new(self, member: TargetContainer) -> Container | None:
        """Return the member's new container while it has its temporary name, or None."""
        return self.containers.registry.find(self._make_temp_name(member))

    async def stop_old(self) -> None:
        """Stop the old sharers in reverse order, after their `pre_stop` hooks."""
        for service, member in reversed(self.list_sharers()):
            if old := self.containers.find_old(member):
                with self.run.reporting(member.Name, "Stopping", "Stopped"):
                    await self.containers.stop(self.run, old, service)

    async def start_new(self, new_owner: Container) -> None:
        """Create and start the new sharers under temporary names, with their `post_start` hooks.

        Each waits for its `service_healthy` dependencies within the unit, and takes over its old
        container's volumes unless volumes are renewed.
        """
        containers = self.containers
        new_ids = {new_owner.display_name: str(new_owner.id)}
        started = {self.owner.Name: new_owner}
        for service, member in self.list_sharers():
            for dependency in service.DependsOn:
                if dependency.Condition == HEALTHY and (
                    required := started.get(dependency.Service)
                ):
                    await self.conditions.await_condition(self.run, required, HEALTHY)
            template = get_template(member)
            if (old := containers.find_old(member)) and not self.run.target.RenewVolumes:
                volumes = {mount.destination: mount.name for mount in old.mounts if mount.name}
                template = replace(template, Volumes=volumes)
            request = containers.resolve_request(self.run, template, new_ids)
            new = await containers.create(self._make_temp_name(member), template, request)
            await containers.copy_files(new, template)
            with self.run.reporting(member.Name, "Starting", "Started"):
                await containers.start(new)
                await self.hooks.run(self.run, new, service.Hooks.PostStart)
            new_ids[member.Name] = new.id
            started[service.Name] = new

    async def check_new(self) -> None:
        """Wait until all new sharers are ready.

        Reports the first that isn't, with its last log lines, and raises Conflict.
        """
        for _, member in self.list_sharers():
            new = self.containers.registry.get(self._make_temp_name(member))
            async with self.run.interruptible():
                reason = await self._explain_unready(member, new)
            if reason:
                lines = await self.excerpts.read_last_lines(new)
                self.run.report(
                    member.Name, "Error", "error", f"it {reason}{format_log_lines(lines)}"
                )
                raise Conflict(f"the new container of its sidecar {member.Name} {reason}")

    async def _explain_unready(self, member: TargetContainer, container: Container) -> str:
        """Wait until a sharer is ready and return "", or else return the reason.

        An exit with status 0 counts as ready, unless the member's action is REPLACE.
        """
        try:
            await self.watch.await_ready(container, max_restarts=MAX_RESTARTS)
        except Conflict as error:
            state = self.containers.registry.get(container.id).state
            if state.running or state.exit_code or member.Action is TargetAction.REPLACE:
                return error.message
        return ""

    async def _restart_old(self) -> None:
        """Start the old sharers that were running, and wait until they are ready.

        Raises Conflict if one of them fails.
        """
        started = []
        for _, member in self.list_sharers():
            old = self.containers.find_old(member)
            if old and member.Action is TargetAction.REPLACE and not old.state.running:
                await self.containers.start(old)
                started.append((member, self.containers.registry.get(old.id)))
        for member, old in started:
            if reason := await self._explain_unready(member, old):
                raise Conflict(f"THE SERVICE IS DOWN, as the old container of {old.name} {reason}")

    async def remove_new(self) -> None:
        """Stop and remove the new sharers that still have temporary names, ignoring errors."""
        for _, member in reversed(self.list_sharers()):
            if new := self._find_new(member):
                with suppress(SampanError, OSError):  # the owner's undo must follow in any case
                    await self.containers.withdraw(self.run, new)

    async def finish_or_undo(self) -> None:
        """Finish or undo the replacement of the sharers, according to the owner. Idempotent.

        If the owner was replaced, removes the old sharers and renames the new ones. Otherwise
        removes the new sharers and, if the old owner is running and the change is not aborted,
        restarts the old ones. Raises Conflict if an old sharer does not become ready again.
        """
        containers = self.containers
        old_owner = containers.find_old(self.owner.Containers[0])
        if old_owner or not containers.registry.find(self.owner.Containers[0].Name):
            await self.remove_new()
            should_restart = self.run.progress.cancel is not CancelMode.ABORT
            if should_restart and old_owner and old_owner.state.running:
                await self._restart_old()
            return
        for _, member in self.list_sharers():
            if new := self._find_new(member):
                if old := containers.find_old(member):
                    await containers.remove(old)
                await self.renamer.rename(new.id, member.Name)
                self.run.report(member.Name, "Replaced", "done")
