"""Report running changes in `status`, and end them at once (`rollback --now`)."""

from contextlib import suppress

from sampan.deploys.model import CancelMode
from sampan.engine.containers.io.execs import Execs
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import ROLE_RETIRED, ROLE_REVERTED, Container
from sampan.engine.containers.run.run_resources import gather_all
from sampan.engine.containers.run.stop import Stopper
from sampan.engine.deploys.change_run import ChangeRun
from sampan.engine.findings import ProblemFinding
from sampan.engine.readiness.peers import has_outgoing_connection
from sampan.engine.updates.history.changes import find_replacing_change
from sampan.engine.updates.history.histories import ProjectHistories
from sampan.engine.updates.project import get_service, list_running_migrations
from sampan.engine.updates.readiness import DISCARD_REASON
from sampan.engine.updates.replacer import Replacer
from sampan.errors import NotFound, NotModified
from sampan.lib.go import gotime
from sampan.lib.units import NANOS
from sampan.wire.projects.commands import format_discard_command
from sampan.wire.projects.deploys import ChangeDriver, DiscardResult, TargetAction
from sampan.wire.recorder.formatting import format_rough_duration
from sampan.wire.recorder.records import Advice

MAX_DOWNTIME_S = 300  # a change that keeps a service down for longer is a problem
_STOPPING_ACTIONS = (
    TargetAction.REPLACE,
    TargetAction.RECREATE,
    TargetAction.RESTART,
    TargetAction.SUSPEND,
)


class RunningChanges(ContainerOperation, kw_only=True):
    execs: Execs
    histories: ProjectHistories
    replacer: Replacer
    stopper: Stopper

    async def discard(self, key: str, run: ChangeRun | None, *, force: bool) -> DiscardResult:
        """Kill a project's hooks, its migrations and the new containers that have not switched.

        Updates by Docker Compose, and a migration that has outlived its change, need no `run`.
        Without `force`, does nothing if a migration may be interrupted.
        """
        migrations = list_running_migrations(
            key, self.registry.list(), run.migrations if run else ()
        )
        hooked = self._list_hooked(run) if run else []
        if not force:
            starting = [*self._list_successors(key), *hooked]
            migrating = migrations + [new for new in starting if await self._may_be_migrating(new)]
            if migrating:
                return DiscardResult(
                    Migrating=sorted({container.display_name for container in migrating})
                )
        number = 0
        for new in self._list_successors(key):
            change = find_replacing_change(
                self.histories.list_entries(key), new.replacement_state.other
            )
            number = change.Number if change else number
        work = list(map(self.replacer.discard, self._list_successors(key)))
        if run:
            number = run.intent.entry.Number
            # First, so that the change never mistakes a killed container for a failure.
            work.insert(0, run.cancel(CancelMode.DISCARD, DISCARD_REASON))
        await gather_all(*work, *map(self._kill, migrations))
        return DiscardResult(Number=number, HookServices=sorted(set(map(get_service, hooked))))

    def _list_hooked(self, run: ChangeRun) -> list[Container]:
        """Return the containers in which a hook runs. A client's hooks are ordinary execs."""
        if run.intent.driver is ChangeDriver.ENGINE:
            return list(filter(None, map(self.registry.find, run.hook_containers)))
        names = [
            member.Name
            for service in run.target.Services
            if service.Hooks.PostStart or service.Hooks.PreStop
            for member in service.Containers
            if member.Action is not TargetAction.KEEP
        ]
        containers = filter(None, map(self.registry.find, names))
        return [container for container in containers if self.execs.list_running_ids(container.id)]

    def _list_successors(self, key: str) -> list[Container]:
        return [
            new
            for new in self.registry.list_hidden()
            if new.history_key == key
            and new.replacement_state.role not in {ROLE_RETIRED, ROLE_REVERTED}
        ]

    async def _may_be_migrating(self, container: Container) -> bool:
        """Return whether a container runs, and can write to data or is connected to a server."""
        if not container.state.pid:
            return False
        has_data = bool(await self.claims.users.list_writable_sources([container]))
        return has_data or await self.workers.run(has_outgoing_connection, container)

    async def _kill(self, container: Container) -> None:
        with suppress(NotFound, NotModified):
            await self.stopper.stop(container.id, 0, "KILL")

    def find_outage(self, run: ChangeRun) -> ProblemFinding | None:
        """Return a problem if the change has kept a service down for over `MAX_DOWNTIME_S`."""
        down: list[Container] = []
        for service in run.target.Services:
            if service.IsMigration or not service.list_containers_with(*_STOPPING_ACTIONS):
                continue
            replicas = list(
                filter(None, (self.registry.find(member.Name) for member in service.Containers))
            )
            stops_ns = [replica.state.finished_ns or replica.created_ns for replica in replicas]
            down_s = (gotime.now_ns() - max([run.intent.entry.Time * NANOS, *stops_ns])) / NANOS
            if down_s > MAX_DOWNTIME_S and not any(replica.state.running for replica in replicas):
                down += replicas
        if not down:
            return None
        names = ", ".join(sorted({get_service(replica) or replica.name for replica in down}))
        advice = describe_running(run)
        subject = f"change of {down[0].project or down[0].name}"
        return ProblemFinding(
            subject, "kept a service down", f"stopped: {names}. {advice.Text}", advice.Command, down
        )


def describe_running(run: ChangeRun) -> Advice:
    """Return the line of `status` for a running change."""
    entry = run.intent.entry
    is_project = not run.intent.key.startswith("/")
    name = run.intent.key if is_project else "a container"
    duration = format_rough_duration(max(0, gotime.now_ns() // NANOS - entry.Time))
    details = ", ".join(filter(None, [entry.Command, run.describe_activity()]))
    text = f"Change {entry.Number} of {name} has been running for {duration} ({details})"
    return (
        Advice(f"{text}. To end it at once", format_discard_command(name))
        if is_project
        else Advice(text)
    )
