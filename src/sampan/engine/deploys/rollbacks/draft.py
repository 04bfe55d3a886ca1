"""The parts of a rollback that is being planned, and their description for the user. Pure."""

from msgspec import Struct
from msgspec.structs import replace

from sampan.engine.containers.record import Container
from sampan.engine.deploys.outcome import list_partially_applied
from sampan.engine.deploys.rollbacks.choice import (
    History,
    RollbackChoice,
)
from sampan.engine.updates.history import changes
from sampan.engine.updates.history.installed import (
    list_different,
    list_modified,
    map_installed,
)
from sampan.engine.updates.outcomes import format_version_key
from sampan.wire.projects.deploys import (
    DeployTarget,
    RollbackPreview,
    RollbackRequest,
    TargetService,
)
from sampan.wire.projects.replacement import (
    ProjectChange,
    ReplacedContainer,
)


class RollbackDraft(Struct):
    """The inputs of one plan, and its parts so far."""

    key: str
    request: RollbackRequest
    choice: RollbackChoice
    entries: History
    members: list[Container]
    migrations: set[str]
    services: list[TargetService] = []
    removals: list[Container] = []
    previous: dict[str, ReplacedContainer] = {}  # by container name
    warnings: list[str] = []

    def list_undone(self, service: str) -> list[ProjectChange]:
        """Return the changes after the release to which the service returns."""
        release = self.choice.record.Releases[service]
        return [entry for entry in self.entries if entry.Number > release]


def build_preview(draft: RollbackDraft, target: DeployTarget) -> RollbackPreview:
    """Return the summary line, affected objects and warnings to show before a rollback.

    The previous definitions omit their injected files.
    """
    entries = draft.entries
    active = changes.find_release_before(entries, entries[-1].Number + 1)
    # The failed deploys of released clients have no state.
    partial_changes = list_partially_applied(entries) or [
        entry
        for entry in entries
        if entry.Number > active and not entry.State and changes.has_effect(entry)
    ]
    source = (
        f"unfinished release {partial_changes[-1].Number}"
        if partial_changes
        else f"release {active}"
    )
    releases = " and ".join(map(str, sorted(set(draft.choice.record.Releases.values()))))
    subject = ", ".join(draft.request.Services) or draft.key
    if (
        not all(service.is_unchanged for service in target.Services)
        or target.Removals
        or target.Jobs
    ):
        summary = f"Rolling back {subject} from {source} to release {releases}"
    elif draft.choice.restores_data:
        summary = f"Rolling back only the data of {subject}"
    else:
        summary = f"{subject} runs release {releases or active} already"
    reason = (
        "it was changed again after the migration, and may be incompatible with the restored data"
    )
    skipped = [
        f"{service} is not rolled back: {reason}" for service in draft.choice.skipped_services
    ]
    return RollbackPreview(
        Summary=summary,
        Last=entries[-1].Number,
        Previous={name: replace(previous, Files=[]) for name, previous in draft.previous.items()},
        Migrations=sorted(draft.migrations),
        Removals=[container.name for container in draft.removals],
        Jobs=[job.Name for job in target.Jobs],
        Warnings=_warn_of_reversal(draft) + _warn_of_modified(draft) + draft.warnings + skipped,
    )


def _warn_of_modified(draft: RollbackDraft) -> list[str]:
    """Name the services with unrecorded changes, and those that will differ from their release."""
    modified = list_modified(draft.entries, draft.members)
    after = map_installed(member for member in draft.members if member not in draft.removals)
    for previous in draft.previous.values():
        key = format_version_key(previous.Images[0], previous.Config.Labels)
        after[changes.get_service(previous)] = [key]
    warnings = []
    if modified:
        warnings.append(f"changed outside a recorded change: {', '.join(sorted(modified))}")
    numbers = set(draft.choice.record.Releases.values())
    for entry in draft.entries:
        if numbers == {entry.Number} and entry.Installed is not None:
            different = list_different(entry.Installed, after, draft.members) - draft.migrations
            if draft.request.Services:
                different &= set(draft.request.Services)
            if different:
                names = ", ".join(sorted(different))
                warnings.append(
                    f"{names} will not be as in release {entry.Number}: "
                    "only recorded changes are undone"
                )
    return warnings


def _warn_of_reversal(draft: RollbackDraft) -> list[str]:
    """Warn if a rollback reverses one that later changes have followed, which is easy to miss."""
    releases = set(draft.choice.record.Releases.values())
    for entry in draft.entries[:-1] if draft.request.To is None else ():
        if (
            entry.Rollback
            and changes.is_release(entry)
            and (rejected := releases.intersection(entry.Rollback.DataChanges.values()))
        ):
            return [f"release {max(rejected)} was rolled back before, in change {entry.Number}"]
    return []
