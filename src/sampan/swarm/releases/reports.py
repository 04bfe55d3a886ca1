"""Describe an atomic stack's history, state and progress for clients. Pure."""

from sampan.lib.units import NANOS
from sampan.swarm.model import Release, Service
from sampan.swarm.orchestrator.policies import JOB_MODES, get_mode, is_job
from sampan.swarm.orchestrator.tasks import is_serving
from sampan.swarm.releases import convergence, pins, specs
from sampan.swarm.releases.convergence import summarize_error
from sampan.swarm.releases.history import StackHistory, is_running
from sampan.swarm.releases.record import ServicePhase
from sampan.swarm.store.tables import Tables
from sampan.wire.projects.commands import format_stack_rollback_command
from sampan.wire.projects.deploys import ChangeEvent, ReleaseView, RunningChangeView
from sampan.wire.projects.replacement import ChangeState
from sampan.wire.projects.stacks import ServiceAction, StackView

_FINAL_EVENTS = {
    ServicePhase.FAILED: ("Error", "error"),
    ServicePhase.REVERTED: ("Not updated", "error"),
    ServicePhase.REMOVED: ("Removed", "done"),
}


class StackReports:
    def __init__(self, tables: Tables, stack: str, now_ns: int) -> None:
        self._tables = tables
        self._stack = stack
        self._now_ns = now_ns
        self.history = StackHistory(tables, stack)
        self._services = specs.map_services(tables, stack)

    def describe_stack(self) -> StackView:
        problem = "" if self.history.running else self._describe_problem()
        return StackView(
            Name=self._stack,
            Release=self.history.release_number,
            Running=self.describe_running(),
            Problem=problem,
            Fix=format_stack_rollback_command(self._stack) if problem else "",
            Modified=self.history.list_modified(self._services),
            VolumeNodes=pins.locate_volumes(self._tables, self.history),
        )

    def describe_running(self) -> RunningChangeView | None:
        release = self.history.running
        if release is None:
            return None
        activities = (
            f"{event.Subject.partition(' ')[2]}: {event.Text.partition(':')[0]}"
            for event in self.list_events(release)
            if event.Phase == "working"
        )
        return RunningChangeView(
            Id=release.target.change_id,
            Number=release.number,
            Command=release.target.command,
            Owner=release.target.owner,
            Seconds=max(0, self._now_ns - release.created_ns) // NANOS,
            Activity=next(activities, ""),
            Services=list(release.target.planned),
        )

    def list_releases(self) -> list[ReleaseView]:
        """Return the rows of `stack history`, oldest first."""
        history = self.history
        active = 0 if history.is_between_releases else history.release_number
        modified = {active or history.last_number: history.list_modified(self._services)}
        return [
            _view_release(entry, entry.number == active, modified.get(entry.number, []))
            for entry in history.entries
        ]

    def list_events(self, release: Release) -> list[ChangeEvent]:
        """Return the latest progress of each service that the change has touched."""
        events = []
        for name, progress in release.status.services.items():
            text, phase = _FINAL_EVENTS.get(progress.phase) or self._describe_step(release, name)
            subject = f"Service {self._stack}_{name}"
            events.append(ChangeEvent(Subject=subject, Text=text, Phase=phase))
        return events

    def describe_failure(self, release: Release, rollback: Release | None) -> str:
        """Return the errors of a change and its automatic rollback, and the resulting state."""
        lines = _list_errors(release)
        if rollback and rollback.status.state is ChangeState.DONE:
            lines.append(f"{self._stack} was rolled back to release {rollback.target.returns_to}")
        elif problem := self._describe_problem():
            if rollback:
                lines += ["the automatic rollback did not finish:", *_list_errors(rollback)]
            lines.append(f"{problem}: {format_stack_rollback_command(self._stack)}")
        elif 0 < self.history.release_number < release.number and not release.status.cancel:
            lines.append(f"{self._stack} remains at release {self.history.release_number}")
        return "\n".join(lines)

    def _describe_step(self, release: Release, name: str) -> tuple[str, str]:
        """Return the text and the phase of an event for a service that is ready or on its way."""
        phase = release.status.services[name].phase
        action = release.target.planned[name].Action
        spec = release.target.services[name].Spec
        service = self._services.get(name)
        if phase is ServicePhase.READY:
            if get_mode(spec) in JOB_MODES:
                idle = "Scheduled" if specs.is_cron_job(spec) else "Updated, not run"
                return "Completed" if action is ServiceAction.RUN else idle, "done"
            if is_running(release) and convergence.has_stopping_tasks(self._tables, spec.Name):
                return "Stopping old tasks", "working"
            return "Rolled back" if release.target.returns_to else "Ready", "done"
        if service is None or not is_running(release):
            return "Not ready", "error"
        state = convergence.assess(self._tables, service, self._now_ns)
        if is_job(service):
            is_running_job = any(map(is_serving, state.pending))
            return "Running" if is_running_job or state.ready else "Waiting", "working"
        verb = "Starting" if action is ServiceAction.CREATE else "Updating"
        if phase is ServicePhase.REVERTING or release.target.returns_to:
            verb = "Rolling back"
        return f"{verb}: {state.describe()}", "working"

    def _describe_problem(self) -> str:
        """Describe a stack that is between two releases; "" for any other."""
        history = self.history
        if not history.is_between_releases:
            return ""
        last = history.unsettled[-1]
        leftovers = history.map_leftovers()
        changed = {
            name
            for name, entry in leftovers.items()
            if entry.status.services[name].phase is not ServicePhase.REVERTING
        }
        groups = {
            "changed": changed,
            "unchanged": last.target.planned.keys() - changed,
            "not ready": {name for name in leftovers if self._is_down(self._services.get(name))},
        }
        release = history.release_number
        parts = [f"{self._stack} is between releases {release} and {last.number}"]
        parts += [
            f"{title}: {', '.join(sorted(names))}" for title, names in groups.items() if names
        ]
        if last.target.returns_to:
            parts.append("deploy with `sampan stack deploy`, or repeat the rollback")
        else:
            if last.status.one_way:
                parts.append(f"it was not rolled back, because {last.status.one_way}")
            parts.append(f"finish with `sampan stack deploy`, or return to release {release}")
        return "; ".join(parts)

    def _is_down(self, service: Service | None) -> bool:
        if service is None or is_job(service):
            return False
        return not convergence.is_working(self._tables, service, self._now_ns)


def _list_errors(release: Release) -> list[str]:
    status = release.status
    errors = list(dict.fromkeys(status.failures.values()))
    if status.state is ChangeState.CANCELLED:
        errors.append(f"change {release.number} was cancelled: {status.cancel_reason}")
    return errors


def _view_release(entry: Release, is_active: bool, modified: list[str]) -> ReleaseView:
    status = entry.status
    planned = entry.target.planned
    texts = {
        name: change.Differences or ("created" if name in entry.target.services else "removed")
        for name, change in planned.items()
    }
    failures = {
        name: (summarize_error(progress.error).partition(": ")[2], texts[name])
        for name, progress in status.services.items()
        if progress.error
    }
    if status.state in {ChangeState.FAILED, ChangeState.CANCELLED}:
        texts = {name: texts[name] for name in status.services if name not in failures}
    return ReleaseView(
        Number=entry.number,
        Time=entry.created_ns // NANOS,
        Command="automatic rollback" if entry.target.is_automatic else entry.target.command,
        State=status.state.value,
        Owner=entry.target.owner,
        IsActive=is_active,
        Changed=texts,
        PreviousImages={name: image for name in texts if (image := planned[name].PreviousImage)},
        Failures=failures,
        Error=summarize_error(next(iter(_list_errors(entry)), "")),
        Modified=modified,
    )
