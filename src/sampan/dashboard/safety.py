"""The page of backups, updates, jobs, snapshots and the trash: what would I lose?"""

import asyncio
from collections.abc import Mapping, Sequence
from datetime import date, datetime, timedelta

from msgspec import Struct

from sampan.dashboard.engine import EngineReader, attempt
from sampan.dashboard.records import BackupFacts, EndedBackup, PlannedUpdate
from sampan.errors import SampanError
from sampan.wire.trash import TrashReport
from sampan.wire.volumes import VolumeSnapshotView

_WEEKS = 5


class CalendarDay(Struct, frozen=True):
    """A day with the backups and restore tests that ended on it, oldest first."""

    day: date
    saves: list[EndedBackup]
    tests: list[EndedBackup]


async def show_safety(engine: EngineReader, _query: Mapping[str, str]) -> dict[str, object]:
    snapshots, backups, updates, jobs, trash = await asyncio.gather(
        engine.read("/sampan/snapshots", dict[str, list[VolumeSnapshotView]]),
        attempt(engine.read("/backups/status", BackupFacts)),
        attempt(engine.read("/sampan/updates", list[PlannedUpdate], ask=0)),
        attempt(engine.read_jobs()),
        attempt(engine.read("/trash", TrashReport)),
    )
    today = datetime.now().astimezone().date()
    taken = [(volume, one) for volume in snapshots for one in snapshots[volume]]
    return {
        "backups": backups,
        "today": today,
        "weeks": [] if isinstance(backups, SampanError) else make_calendar(backups.runs, today),
        "updates": updates,
        "jobs": jobs,
        "snapshots": sorted(taken, key=lambda pair: pair[1].CreatedAt, reverse=True),
        "trash": trash,
    }


def make_calendar(runs: Sequence[EndedBackup], today: date) -> list[list[CalendarDay]]:
    """Return the last weeks, each from Monday on, in the reader's time zone."""
    first = today - timedelta(today.weekday() + 7 * (_WEEKS - 1))
    days = [CalendarDay(first + timedelta(count), [], []) for count in range(7 * _WEEKS)]
    for run in runs:
        at = (datetime.fromtimestamp(run.ended_ns / 1e9).astimezone().date() - first).days
        if 0 <= at < len(days):
            (days[at].tests if run.kind == "test" else days[at].saves).append(run)
    return [days[at : at + 7] for at in range(0, len(days), 7)]
