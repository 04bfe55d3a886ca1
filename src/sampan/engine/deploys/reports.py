"""Describe a project's releases, and report a project that is between two of them.

The problem lasts while a container that the change failed to replace exists, or one that it failed
to start hasn't run. So the problem is also resolved if Docker Compose or `start` finishes the work.
"""

from collections.abc import Iterable

from msgspec import field

from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.engine.deploys.journal import ChangeJournal, is_working
from sampan.engine.deploys.outcome import list_partially_applied
from sampan.engine.findings import ProblemFinding
from sampan.engine.updates.history.changes import (
    drop_reverted,
    find_release_before,
    format_job_name,
    get_service,
    has_effect,
    is_release,
    list_touched,
)
from sampan.engine.updates.history.histories import ProjectHistories
from sampan.engine.updates.history.installed import (
    list_modified,
)
from sampan.engine.updates.outcomes import get_history_name
from sampan.engine.updates.project import list_awaited
from sampan.lib.go import gotime
from sampan.lib.ids import shorten_id
from sampan.lib.units import NANOS
from sampan.wire.extensions.labels import UPDATE_SETTING
from sampan.wire.projects.deploys import ReleaseView
from sampan.wire.projects.replacement import ChangeState, JobVersion, ProjectChange
from sampan.wire.recorder.commands import join_command

# For an older client to start the services after it restores their data.
RESTART_GRACE_NS = 300 * NANOS


class ReleaseReports(ContainerOperation, kw_only=True):
    journal: ChangeJournal
    histories: ProjectHistories
    _created_ns: int = field(default_factory=gotime.now_ns)

    async def list_releases(self, key: str) -> list[ReleaseView]:
        """Return the rows of `compose history`, oldest first. They contain no secrets.

        Each row has the changed services and jobs, the previous images, and the failures. The
        newest change that still has an effect is the active one, if it is a release.
        """
        entries = self.histories.list_entries(key)
        described = await self.histories.describe_changes(key, failed=True)
        replaced = {entry.Number: entry.Replaced for entry in described}
        entries = [entry for entry in entries if entry.State or entry.Number in replaced]
        effective = [
            entry for entry in drop_reverted(entries) if is_release(entry) or has_effect(entry)
        ]
        modified = sorted(
            list_modified(self.histories.list_entries(key), self.journal.list_members(key))
        )
        views = []
        for entry in entries:
            previous = {get_service(old): old for old in replaced.get(entry.Number, ())}
            changed = {service: old.Differences for service, old in previous.items()}
            changed |= dict.fromkeys(entry.Created, "created")
            for service in map(get_service, entry.Removed):
                changed.setdefault(
                    service, "scaled down" if service in (entry.Members or ()) else "removed"
                )
            changed |= {format_job_name(job.Name): _describe_job(job, entry) for job in entry.Jobs}
            if entry.Rollback and entry.Rollback.HasRestoredData:
                for service in entry.Rollback.DataChanges:
                    changed[service] = ", ".join(
                        filter(None, [changed.get(service), "data restored"])
                    )
            view = ReleaseView(
                Number=entry.Number,
                Time=entry.Time,
                Command=entry.Command,
                State=entry.State or (ChangeState.FAILED if entry.Failed else ChangeState.DONE),
                Owner=entry.Owner,
                IsActive=is_release(entry) and entry is effective[-1],
                Changed=changed,
                PreviousImages={
                    service: f"{old.Config.Image} ({shorten_id(old.Images[0].partition(':')[2])})"
                    for service, old in previous.items()
                },
                Failures={
                    failure.Service: (failure.Reason, failure.Differences)
                    for failure in entry.Failed
                    if entry.State is not ChangeState.DONE  # else it was retried after a crash
                },
                Error=entry.Error,
                Modified=modified if effective and entry is effective[-1] else [],
            )
            views.append(view)
        return views

    async def list_problems(self, *, is_automatic: bool) -> list[ProblemFinding]:
        """Return the problems that automatic updates have left, or those of all other changes.

        A problem is a project between two releases, or services that a data rollback left stopped.
        Projects with an automatic rollback in progress are skipped.
        """
        problems = []
        for key in self.histories.list_keys():
            entries = self.histories.list_entries(key)
            running = [entry for entry in entries if entry.State is ChangeState.RUNNING]
            if any(entry.Rollback and entry.Rollback.IsAutomatic for entry in running):
                continue
            if partial_changes := self._list_unresolved(key):
                if bool(partial_changes[0].Repository) == is_automatic:
                    problems.append(self._describe_problem(key, partial_changes))
            elif not (is_automatic or running) and any(entry.Stopped for entry in entries):
                problems += await self._find_left_stopped(key)
        return problems

    def describe_state(self, key: str) -> str:
        """Describe the state after a failed or cancelled change and the next step, or return ""."""
        if partial_changes := self._list_unresolved(key):
            problem = self._describe_problem(key, partial_changes)
            return f"{problem.detail}: {problem.command}".removesuffix(": ")
        for entry in list_partially_applied(self.histories.list_entries(key)[-1:]):
            if entry.State is ChangeState.CANCELLED and not entry.Rollback:
                return (
                    f"all containers of change {entry.Number} are in place: confirm it with "
                    "`sampan compose up -d`, or revert it with `sampan compose rollback`"
                )
        return ""

    def _list_unresolved(self, key: str) -> list[ProjectChange]:
        """Return the partially applied changes, if they left containers outdated or unstarted.

        Returns [] for a first deploy, and for a container without a project.
        """
        partial_changes = list_partially_applied(self.histories.list_entries(key))
        is_unresolved = any(
            self._list_outdated(entry) or self._list_unstarted(entry) for entry in partial_changes
        )
        has_release = not any(entry.IsFirst for entry in partial_changes)
        return partial_changes if is_unresolved and has_release and not key.startswith("/") else []

    def _list_outdated(self, entry: ProjectChange) -> list[Container]:
        """Return the old containers that the change failed to replace, if present and visible."""
        containers = map(self.registry.find, entry.Behind)
        return [container for container in containers if container and not container.replacement]

    def _list_unstarted(self, entry: ProjectChange) -> list[str]:
        """Return the services and jobs that the change failed to start and that are still down.

        A name without a container, such as a job's, is always included.
        """
        names = []
        for name in entry.Unstarted:
            container = self.registry.find(name)
            if container is None:
                names.append(name)
            elif _is_still_down(container, entry):
                names.append(get_history_name(container))
        return names

    def _describe_problem(self, key: str, partial_changes: list[ProjectChange]) -> ProblemFinding:
        """Describe an unfinished deploy, automatic update or rollback as a problem.

        It names the changed, unchanged and not ready services, and any migration. Except for a
        rollback, it has the `compose rollback` command, with `--to` and `--with-data` as needed.
        """
        entries = self.histories.list_entries(key)
        last = partial_changes[-1]
        release = find_release_before(entries, partial_changes[0].Number)
        members = self.journal.list_members(key)
        migrations = {name for member in members for name in list_awaited(member.explicit_labels)}
        outdated = {
            get_history_name(old) for entry in partial_changes for old in self._list_outdated(entry)
        }
        updated = {service for entry in partial_changes for service in list_touched(entry)}
        unstarted = set(self._list_unstarted(last)) - updated.difference(
            map(get_history_name, members)
        )
        has_migrated = any(entry.HasMigrated for entry in partial_changes)
        parts = [f"{key} is between releases {release} and {last.Number}"]
        groups = {"changed": updated - migrations, "unchanged": outdated, "not ready": unstarted}
        parts += [f"{title}: {_join(names)}" for title, names in groups.items() if names]
        if has_migrated and outdated:
            parts.append(
                f"a migration has run, so the old code of {_join(outdated)} runs on migrated data"
            )
        affected = [member for member in members if get_history_name(member) in updated | outdated]
        has_snapshots = any(
            member.control_labels.get(f"{UPDATE_SETTING}snapshot") == "true" for member in affected
        )
        args = ["sampan", "compose", "-p", key, "rollback"]
        if last.Rollback:
            advice = "repeat the rollback"
            if has_snapshots and not last.Rollback.HasRestoredData:
                advice += " (with --with-data if the data was migrated)"
            parts.append(f"{advice}, or deploy with `sampan compose up -d`")
            return ProblemFinding(
                f"rollback of {key}", "did not finish", "; ".join(parts), "", affected
            )
        if any(has_effect(entry) and entry.Number > last.Number for entry in entries):
            args += ["--to", str(release)]
        if has_migrated and has_snapshots:
            args.append("--with-data")
        elif has_migrated:
            parts.append("only a backup has the earlier data")
        previous = f"release {release}" if release else "the previous release"
        if repository := partial_changes[0].Repository:
            parts.append(f"publish a fixed image, or return to {previous}")
            subject = f"release of {repository} in {key}"
            summary = "was left half installed"
        else:
            parts.append(f"finish with `sampan compose up -d`, or return to {previous}")
            subject = f"deploy of {key}"
            summary = "did not finish"
        return ProblemFinding(subject, summary, "; ".join(parts), join_command(args), affected)

    async def _find_left_stopped(self, key: str) -> list[ProblemFinding]:
        """Return a problem if a data rollback stopped services and didn't start them again.

        There is none while a data claim blocks them, or during `RESTART_GRACE_NS` if this daemon
        stopped them and no change has ended since.
        """
        members = self.journal.list_members(key)
        stopped, since_ns = await self.histories.find_left_stopped(key, members)
        is_recent = since_ns > max(self._created_ns, gotime.now_ns() - RESTART_GRACE_NS)
        has_finished = any(entry.EndedNs > since_ns for entry in self.histories.list_entries(key))
        if (
            not stopped
            or (is_recent and not has_finished)
            or any(map(self.claims.is_blocked, stopped))
        ):
            return []
        subject = f"rollback of {stopped[0].project or stopped[0].name}"
        detail = (
            f"it has left {_join(map(get_history_name, stopped))} stopped: "
            "run the same rollback again"
        )
        return [ProblemFinding(subject, "was interrupted", detail, containers=stopped)]


def _describe_job(previous: JobVersion, entry: ProjectChange) -> str:
    """Return what the change did to a job: "created", "changed" or "removed"."""
    if not previous.Spec:
        return "created"
    return "changed" if previous.Name in entry.JobImages else "removed"


def _is_still_down(container: Container, entry: ProjectChange) -> bool:
    """Return whether the container runs but isn't working, or hasn't started since the change."""
    state = container.state
    return not is_working(container) if state.running else state.started_ns < entry.EndedNs


def _join(names: Iterable[str]) -> str:
    """Join the distinct names, sorted, with commas."""
    return ", ".join(sorted(set(names)))
