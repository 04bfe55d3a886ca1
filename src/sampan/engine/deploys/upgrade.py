"""Turn the unfinished work that earlier versions stored into failed changes. Runs at each start."""

import msgspec
from msgspec.structs import replace

from sampan.engine.deploys.journal import ChangeJournal
from sampan.engine.updates.project import get_service
from sampan.store.metadata import Documents
from sampan.wire.projects.replacement import AUTO_UPDATE, ChangeState, ProjectChange


class _UnfinishedRelease(msgspec.Struct, frozen=True, kw_only=True):
    """A document of the kind `update-unfinished`: an automatic update that may be half done."""

    project: str
    repository: str
    # When the update began, in Unix seconds.
    started_s: int = msgspec.field(name="begun_s")
    # The previous image ID, by service.
    previous_images: dict[str, str] = msgspec.field(name="formers")
    migrations: list[str] = []
    waiting: list[str] = []  # services that were not running
    failed_migration: str = ""


async def upgrade_histories(journal: ChangeJournal, unfinished: Documents) -> None:
    """Close interrupted history entries, then convert and delete the `unfinished` documents."""
    for key in journal.histories.list_keys():
        await journal.histories.close_interrupted(key)
    for name, body in await journal.workers.run(unfinished.list_all):
        await _mark_update_failed(journal, msgspec.json.decode(body, type=_UnfinishedRelease))
        await journal.workers.run(unfinished.remove, name)
    for project in {container.project for container in journal.registry.list()} - {""}:
        await _record_job_images(journal, project)


async def _record_job_images(journal: ChangeJournal, project: str) -> None:
    """Record the images of a project's jobs if no change has, before a build moves their tags."""
    if any(entry.Id or entry.JobImages for entry in journal.histories.list_entries(project)):
        return
    images = {name: job.ImageId for name, job in (await journal.jobs.load_current(project)).items()}

    def record(entries: list[ProjectChange]) -> list[ProjectChange]:
        # Release 0, the state before the first recorded change, is never listed.
        *earlier, last = entries or [ProjectChange(Number=0, Time=0, Command="", Replaced=[])]
        return [*earlier, replace(last, JobImages=images)]

    if images:
        await journal.histories.edit(project, record, best_effort=True)


async def _mark_update_failed(journal: ChangeJournal, release: _UnfinishedRelease) -> None:
    """Mark an automatic update's history entries as failed, if it is partially installed.

    That means that outdated containers remain, while another service was updated or a migration has
    run. Only entries without a state, from `started_s` onward, are changed.
    """
    outdated_ids: list[str] = []
    has_migrated = False
    is_mixed = False
    for member in journal.list_members(release.project):
        service = get_service(member)
        if service not in release.previous_images or (
            service in release.waiting and not member.state.running
        ):
            continue
        is_old = member.image_id == release.previous_images[service]
        if service in release.migrations:
            has_run = not is_old and bool(member.state.started_ns)
            has_migrated |= has_run or member.id == release.failed_migration
        elif is_old:
            outdated_ids.append(member.id)
        else:
            is_mixed = True

    def mark_failed(entry: ProjectChange) -> ProjectChange:
        if entry.State or entry.Command != AUTO_UPDATE or entry.Time < release.started_s:
            return entry
        return replace(
            entry,
            State=ChangeState.FAILED,
            Repository=release.repository,
            Replaced=[old for old in entry.Replaced if journal.histories.is_replaced(old.Id)],
            HasMigrated=has_migrated,
            Behind=outdated_ids,
        )

    if outdated_ids and (is_mixed or has_migrated):
        await journal.histories.edit(
            release.project, lambda entries: list(map(mark_failed, entries))
        )
