"""Run an adoption to its end, even if the client disconnects or the daemon is killed.

    store the record -> suspend the project -> create networks -> deploy
        the stack has a release     remove the containers
        otherwise                   store `is_failed` -> remove the stack -> restore the project
    -> delete the record

Only the swarm's store decides between the two results. While the store is unavailable, the project
remains stopped, because the stack's database may be running on the same volume.
"""

import asyncio
import logging
import time
from contextlib import suppress

import msgspec
from msgspec import Struct, field
from msgspec.structs import replace

from sampan.daemon.adoption.project import POLL_INTERVAL_S, ProjectHandover, SuspendedProject
from sampan.daemon.swarm_backend import LazySwarm
from sampan.engine.deploys.running import MAX_DOWNTIME_S
from sampan.engine.deploys.service import DeployService
from sampan.engine.findings import ProblemFinding
from sampan.errors import Conflict, InvalidArgument, SampanError, Unavailable
from sampan.lib.log import fields
from sampan.lib.structs import BaseComponent
from sampan.store.metadata import Documents
from sampan.wire.extensions.stack_labels import STACK
from sampan.wire.filters import Filters
from sampan.wire.projects.adoption import AdoptionRequest
from sampan.wire.projects.deploys import ChangeEvent

log = logging.getLogger(__name__)

RETRY_INTERVAL_S = 2.0


class _Record(Struct, frozen=True, kw_only=True):
    format: int = 1
    project: SuspendedProject
    is_failed: bool = False


class Adoption(Struct, kw_only=True):
    """A running adoption. `events` ends with None; then `errors` is empty after a success."""

    record: _Record
    change: str = ""  # the deploy's ID; "" after a restart of the daemon
    is_cancelled: bool = False
    errors: list[str] = []
    started_s: float = field(default_factory=time.monotonic)
    events: asyncio.Queue[ChangeEvent | None] = field(default_factory=asyncio.Queue)

    @property
    def name(self) -> str:
        return self.record.project.name

    def report(self, text: str, phase: str = "working") -> None:
        self.events.put_nowait(ChangeEvent(Subject=f"Stack {self.name}", Text=text, Phase=phase))


class AdoptionService(BaseComponent, kw_only=True):
    documents: Documents
    handover: ProjectHandover
    deploys: DeployService
    swarm: LazySwarm
    _running: dict[str, Adoption] = field(default_factory=dict)

    async def resume(self) -> None:
        """Finish the adoptions of an earlier daemon in the background."""
        for name, body in await self.handover.workers.run(self.documents.list_all):
            adoption = Adoption(record=msgspec.json.decode(body, type=_Record))
            self._running[name] = adoption
            self.handover.background.spawn(self._finish(adoption), what=f"adoption of {name}")

    def is_adopting(self, project: str) -> bool:
        return project in self._running

    async def list_findings(self) -> list[ProblemFinding]:
        """Return a problem for each adoption that has run for over `MAX_DOWNTIME_S`."""
        return [
            ProblemFinding(
                f"adoption of {name}",
                "kept the Compose project stopped",
                "the stack is not ready yet",
                f"sampan stack ps --no-trunc {name}",
            )
            for name, adoption in self._running.items()
            if time.monotonic() - adoption.started_s > MAX_DOWNTIME_S
        ]

    async def begin(self, name: str, request: AdoptionRequest, owner: str) -> Adoption:
        """Start an adoption in the background. Raises SampanError before anything changes."""
        control = self.swarm.control
        if not request.Id:
            raise InvalidArgument("an adoption needs an Id")
        if refusals := (await control.stacks.preview_deploy(name, request)).Refusals:
            raise InvalidArgument("\n".join(refusals))
        project = await self.handover.describe(name, request.Volumes)
        self.deploys.check_idle(name)
        if self.is_adopting(name) or control.services.list(_make_filters(name)):
            raise Conflict(f"another deploy is adopting {name}: try again after it has finished")
        adoption = Adoption(record=_Record(project=project), change=request.Id)
        self._running[name] = adoption
        work = self._run(adoption, request, owner)
        self.handover.background.spawn(work, what=f"adoption of {name}")
        return adoption

    async def cancel(self, name: str, change: str) -> None:
        adoption = self._running.get(name)
        if adoption and adoption.change == change:
            adoption.is_cancelled = True
            await self.swarm.control.stacks.cancel(name, change, for_rollback=False)

    async def _run(self, adoption: Adoption, request: AdoptionRequest, owner: str) -> None:
        try:
            await self._deploy(adoption, request, owner)
        except SampanError as error:
            adoption.errors.append(error.message)
        except Exception as error:  # whatever has failed, the project must run again
            log.exception(fields("adoption.failed", project=adoption.name))
            adoption.errors.append(str(error))
        await self._finish(adoption)

    async def _deploy(self, adoption: Adoption, request: AdoptionRequest, owner: str) -> None:
        control = self.swarm.control
        await self._store(adoption.record)
        await self.handover.suspend(adoption.record.project, adoption.events.put_nowait)
        for network in request.Networks:
            await control.networks.create(network)
        if adoption.is_cancelled:
            raise Conflict("the deploy was cancelled")
        await control.stacks.deploy(adoption.name, request, owner)
        async for event in control.stacks.follow(adoption.name, request.Id):
            adoption.events.put_nowait(event)

    async def _store(self, record: _Record) -> None:
        body = msgspec.json.encode(record)
        await self.handover.workers.run(self.documents.put, record.project.name, body)

    async def _finish(self, adoption: Adoption) -> None:
        """Remove or restore the project, retrying until that succeeds; then delete the record."""
        last_error = ""
        while True:
            try:
                await self._settle(adoption)
                break
            except (SampanError, OSError) as error:
                if str(error) != last_error:
                    last_error = str(error)
                    log.warning(fields("adoption.waiting", project=adoption.name, why=error))
                    adoption.report(f"Waiting: {error}")
                await asyncio.sleep(RETRY_INTERVAL_S)
        await self.handover.workers.run(self.documents.remove, adoption.name)
        del self._running[adoption.name]
        adoption.events.put_nowait(None)

    async def _settle(self, adoption: Adoption) -> None:
        project = adoption.record.project
        report = adoption.events.put_nowait
        if not adoption.record.is_failed and await self._has_succeeded(adoption):
            await self.handover.remove(project, report)
            adoption.errors.clear()
            log.info(fields("adoption.done", project=project.name))
            return
        adoption.record = replace(adoption.record, is_failed=True)
        await self._store(adoption.record)
        adoption.report("Removing")
        if self.swarm.is_member:
            await self._remove_stack(project.name)
        while await self.handover.has_stack_objects(project):  # noqa: ASYNC110 - rare, brief
            await asyncio.sleep(POLL_INTERVAL_S)
        adoption.report("Removed", "done")
        stopped = await self.handover.restore(project, report)
        result = "was started again" if project.running else "was restored"
        if stopped:
            result = f"was restored, but these containers are NOT RUNNING: {', '.join(stopped)}"
        adoption.errors.append(
            f"The stack was removed, and the Compose project {project.name} {result}. "
            "Data that the stack or its migrations have written was not reverted"
        )
        log.info(fields("adoption.undone", project=project.name, stopped=len(stopped)))

    async def _refresh(self) -> None:
        """Update this manager's replica. Raises SampanError rather than leave it stale."""
        api = (await self.swarm.ensure_loaded()).api
        await api.wait_for_manager()
        await api.node.get_store().refresh()

    async def _has_succeeded(self, adoption: Adoption) -> bool:
        """Return whether the stack has a release. Raises Unavailable while that is undecided."""
        if not self.swarm.is_member:
            return False
        await self._refresh()
        control = self.swarm.control
        head = control.stacks.describe_head(adoption.name)
        if head.Running:
            raise Unavailable(f"change {head.Running.Number} is still running")
        if head.Last:
            return bool(control.stacks.inspect(adoption.name).Release)
        # The stack may have left atomic mode while this daemon was down.
        return not adoption.change and bool(control.services.list(_make_filters(adoption.name)))

    async def _remove_stack(self, name: str) -> None:
        await self._refresh()
        control = self.swarm.control
        filters = _make_filters(name)
        await control.stacks.remove_history(name)
        for service in control.services.list(filters):
            await control.services.remove(service.ID)
        for files in (control.secrets, control.configs):
            for file in files.list(filters):
                with suppress(InvalidArgument):  # a service outside the stack uses it
                    await files.remove(file.ID)
        for network in list(control.networks.all()):
            if network.labels.get(STACK) == name:
                await control.networks.remove(network)


def _make_filters(stack: str) -> Filters:
    return Filters({"label": (f"{STACK}={stack}",)})
