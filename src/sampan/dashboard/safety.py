"""The page for backups, updates, jobs, snapshots and the trash."""

import asyncio
from collections.abc import Mapping
from datetime import datetime, timedelta

from msgspec import Struct

from sampan.client.jobs import call_jobs
from sampan.dashboard.engine import EngineReader, attempt
from sampan.engine.backups.model import BackupRun
from sampan.rpc.jobs import JobFilter, JobList
from sampan.wire.trash import TrashReport
from sampan.wire.volumes import VolumeSnapshotView

_CALENDAR_WEEKS = 5


class _UnsavedSource(Struct, frozen=True):
    name: str
    users: list[str]
    reason: str
    is_excluded: bool
    is_new: bool = False


class _BackupStatus(Struct, frozen=True):
    """A copy of the engine's `BackupStatus`, whose module can be imported only on Linux."""

    has_repository: bool
    due_ns: int
    running: str
    last_good: BackupRun | None
    runs: list[BackupRun]
    unsaved: list[_UnsavedSource]
    is_known: bool = True
    repository: str = ""


async def show_safety(engine: EngineReader, _query: Mapping[str, str]) -> dict[str, object]:
    """Return the safety page's template values; a failed optional part is its SampanError.

    The keys are `backups`, `updates`, `jobs`, `trash`, `today`, `days` (five weeks of backup runs
    by date) and `snapshots` (pairs of volume and snapshot, newest first).
    """
    snapshots, backups, updates, jobs, trash = await asyncio.gather(
        engine.read("/sampan/snapshots", dict[str, list[VolumeSnapshotView]]),
        attempt(engine.read("/backups/status", _BackupStatus)),
        attempt(engine.read("/sampan/updates", list[dict[str, str]], ask=0)),
        attempt(engine.run(lambda: call_jobs(engine.client, "List", JobFilter(), JobList).jobs)),
        attempt(engine.read("/trash", TrashReport)),
    )
    today = datetime.now().astimezone().date()
    monday = today - timedelta(today.weekday() + 7 * (_CALENDAR_WEEKS - 1))
    days = {monday + timedelta(count): list[BackupRun]() for count in range(7 * _CALENDAR_WEEKS)}
    for run in backups.runs if isinstance(backups, _BackupStatus) else ():
        days.get(datetime.fromtimestamp(run.ended_ns / 1e9).astimezone().date(), []).append(run)
    all_snapshots = [(volume, snapshot) for volume in snapshots for snapshot in snapshots[volume]]
    all_snapshots.sort(key=lambda pair: pair[1].CreatedAt, reverse=True)
    parts = {"backups": backups, "updates": updates, "jobs": jobs, "trash": trash}
    return {**parts, "today": today, "days": days, "snapshots": all_snapshots}
