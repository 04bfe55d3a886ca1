"""Build the responses for `status` and the charts. Imported on first use."""

import asyncio
import json
import logging
import math
import re
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from itertools import chain

from msgspec.structs import replace

from sampan.engine.backups.coverage import BackupCoverage, BackupStatus
from sampan.errors import Unavailable
from sampan.recorder import facts, traffic
from sampan.recorder.alert_formats import BACKUP
from sampan.recorder.disks import measure_disk
from sampan.recorder.facts import add_text, make_command, sanitize_line
from sampan.recorder.machine import describe_machine
from sampan.recorder.recorder import Recorder
from sampan.recorder.store import RETENTION_BY_STEP_S
from sampan.recorder.timeline import DAY_S, Timelines
from sampan.wire.recorder.formatting import format_rough_duration
from sampan.wire.recorder.records import (
    Advice,
    EngineStatus,
    LoadPoint,
    LoadReport,
    LoadSeries,
    RecordedFact,
)

log = logging.getLogger(__name__)

_ADVISER_TIMEOUT_S = 3.0  # timeout for other components, which may block on an external disk
_SELECT_POINTS = """\
SELECT name, ?1 + (slot * ?2 - ?1) / ?3 * ?3 AS time, sum(cpu) / sum(count) / 100.0,
    max(cpu_peak) / 100.0, sum(memory) / sum(count) * 1024, max(memory_peak) * 1024,
    max(memory_limit) * 1024, sum(received) / sum(count), sum(sent) / sum(count)
    FROM samples JOIN subjects ON id = subject WHERE step = ?2
    AND slot IN (SELECT value FROM json_each(?4)) {} GROUP BY subject, time"""
_SELECT_OLDEST = "SELECT min(slot) * ?1 FROM samples WHERE step = ?1"
_SUBJECT_FILTER = (
    "AND subject IN (SELECT id FROM subjects WHERE name IN (SELECT value FROM json_each(?5)))"
)


async def report_status(recorder: Recorder, coverage: BackupCoverage) -> EngineStatus:
    """Return the open problems, advice, recent changes, backup state and host metrics.

    Problems are oldest first, without dismissed ones. Advice covers recording failures, swarm
    outages, failed updates, backups, alerts and the registered advisers; a slow or failing adviser
    is skipped.
    """
    problems = [problem.summarize() for problem in recorder.problems.list_visible().values()]
    containers = recorder.registry.list()
    running = sum(bool(container.state.pid) for container in containers)
    disk = await recorder.workers.run(measure_disk, recorder.paths.data_root)
    recent: list[RecordedFact] = []
    failure = recorder.journal.failure
    advice = [Advice(f"Nothing is being recorded: {failure}")] if failure else []
    advice += _advise_on_swarm(recorder)
    with suppress(Unavailable):
        recent, failed = await recorder.workers.run(_read_recent, recorder.open_timelines())
        members = facts.group_by_subject(containers if failed else ())
        for event in failed:
            is_open = event.Subject in recorder.problems.open
            if facts.is_update_pending(event, members[event.Subject]) and not is_open:
                description = (
                    f"{format_rough_duration(time.time() - event.Time)} ago it {event.What}"
                )
                advice.append(
                    Advice(f"{event.Subject} is at its old version: {description}", event.Command)
                )
    backups, extra_advice = await asyncio.gather(
        _describe_backups(coverage),
        asyncio.gather(*map(_call_adviser, recorder.events.advice_sources)),
    )
    unsaved = (
        [source.name for source in backups.unsaved if not source.is_excluded] if backups else []
    )
    advice += [
        *_advise_on_backups(backups),
        *await _advise_on_alerts(recorder),
        *chain(*extra_advice),
    ]
    return EngineStatus(
        Problems=sorted(problems, key=lambda problem: problem.Since),
        Advice=advice,
        Recent=recent,
        Running=running,
        Stopped=len(containers) - running,
        DiskFree=disk.free_bytes,
        DiskSize=disk.size_bytes,
        LastBackup=backups.last_good.ended_ns / 1e9 if backups and backups.last_good else 0,
        NotBackedUp=unsaved,
        IsBackupKnown=bool(backups and backups.is_known),
        Machine=await recorder.workers.run(describe_machine, recorder.disks.describe()),
    )


def _advise_on_swarm(recorder: Recorder) -> list[Advice]:
    """Return advice for swarm outages that are too recent to be problems."""
    outages = recorder.swarm.map_outages().values()
    return [
        Advice(f"A problem if it persists: {add_text(outage).Text}", outage.Command)
        for outage in outages
        if outage and outage.Subject not in recorder.problems.open
    ]


async def _describe_backups(coverage: BackupCoverage) -> BackupStatus | None:
    """Return the backup status, or None if it is unavailable or times out."""
    with suppress(TimeoutError, Unavailable):
        async with asyncio.timeout(_ADVISER_TIMEOUT_S):
            return await coverage.describe()
    return None


async def _call_adviser(adviser: Callable[[], Awaitable[Sequence[Advice]]]) -> Sequence[Advice]:
    """Return the adviser's advice; on a failure or timeout, log it and return none."""
    try:
        async with asyncio.timeout(_ADVISER_TIMEOUT_S):
            return await adviser()
    except TimeoutError:
        log.warning("no advice in time")
    except Exception:  # the problems must still be reported
        log.exception("no advice")
    return []


def _read_recent(timelines: Timelines) -> tuple[list[RecordedFact], list[RecordedFact]]:
    """Return the recent facts, and each subject's last failed update.

    Recent facts are the last day's updates, boots and resolutions: at most 100, with shortened
    problem details.
    """
    kinds = facts.UPDATED, facts.BOOTED, facts.RESOLVED
    recent = timelines.read_facts("kind IN (?, ?, ?) AND time > ?", *kinds, time.time() - DAY_S)[
        -100:
    ]
    for index, event in enumerate(recent):
        if event.Problem:  # resolved: `why` has the details
            brief = replace(event.Problem, Detail=re.split("[:,]", event.Problem.Detail)[0])
            recent[index] = replace(event, Problem=brief)
    failed = {fact.Subject: fact for fact in timelines.read_facts("kind = ?", facts.UPDATE_FAILED)}
    return [add_text(event) for event in recent], list(failed.values())


def _advise_on_backups(backups: BackupStatus | None) -> list[Advice]:
    """Return advice if the state is unknown (None), no backup is set up, or data is unsaved.

    Names at most four unsaved sources, ignoring excluded ones.
    """
    if backups is None:
        return [Advice("The backups' state is unknown: a mounted directory isn't responding")]
    unsaved = [source for source in backups.unsaved if not source.is_excluded]
    names = [
        f"volume {source.name if len(source.name) < 64 else source.name[:12]}"
        if source.is_volume
        else source.name
        for source in unsaved[:4]
    ]
    summary = sanitize_line(", ".join(names)) + (
        f" and {len(unsaved) - 4} more" if unsaved[4:] else ""
    )
    if not backups.has_repository:
        text = "No backup is set up" + (summary and f". Data at risk: {summary}")
        return [Advice(text, "sampan backup --to DIRECTORY")]
    is_only_new = all(source.is_new for source in unsaved)
    command = "sampan backup" if is_only_new else "sampan backup --dry-run"
    return [Advice(f"No backup has {summary}", command)] if unsaved else []


async def _advise_on_alerts(recorder: Recorder) -> list[Advice]:
    """Return advice about missing, unreachable or refusing alert receivers."""
    try:
        receivers = await recorder.alerts.describe()
    except Unavailable as error:
        return [Advice(f"Alerts may get lost: {error.message}")]
    advice = []
    for receiver in receivers:
        address = receiver.Address
        command = make_command("alerts test", receiver.Id)
        if receiver.Kind == BACKUP:
            address = f"The backups' webhook {address}"
        if receiver.Error:
            text = f"{address} is unreachable ({receiver.Waiting} alerts pending): {receiver.Error}"
            advice.append(Advice(text, command))
        elif receiver.Refusal:
            advice.append(Advice(f"{address} has refused an alert: {receiver.Refusal}", command))
    if all(receiver.Kind in {"heartbeat", BACKUP} for receiver in receivers):
        advice.append(Advice("Nobody gets alerts", "sampan alerts add URL"))
    return advice


async def report_load(
    recorder: Recorder, subjects: Sequence[str], span_s: tuple[float, float], points: int
) -> LoadReport:
    """Return about `points` load samples for each subject, or for all if `subjects` is empty.

    The span is clamped to the retention period and to now, and steps are at least a minute.
    Explicitly named subjects also get their domains' requests and their deploy times.
    """
    now_s = time.time()
    since_s = max(span_s[0], now_s - recorder.settings.keep_s)
    until_s = min(span_s[1], now_s)
    query = partial(recorder.workers.run, recorder.journal.store.query)
    oldest_times = [
        (await query(_SELECT_OLDEST, step))[0][0] or now_s for step in RETENTION_BY_STEP_S
    ]
    # A resolution is usable if its data reaches back to `since`, or as far as the coarsest.
    usable_steps = [
        step
        for step, at in zip(RETENTION_BY_STEP_S, oldest_times, strict=True)
        if at <= max(since_s, oldest_times[-1] + 3600)
    ]
    target_step_s = max(60, (until_s - since_s) / points)
    slot_s = max([point for point in usable_steps if point <= target_step_s] or usable_steps[:1])
    step_s = slot_s * max(1, math.ceil(target_step_s / slot_s - 0.05))
    steps = max(1, round((until_s - since_s) / step_s))
    first_s = (int(until_s) // slot_s + 1) * slot_s - steps * step_s
    slots = json.dumps(list(range(first_s // slot_s, int(until_s) // slot_s + 1)))
    values = first_s, slot_s, step_s, slots, *([json.dumps(subjects)] if subjects else [])
    statement = _SELECT_POINTS.format(_SUBJECT_FILTER if subjects else "")
    rows = await query(statement, *values)
    members = facts.group_by_subject(recorder.registry.list())
    points_by_subject: dict[str, list[LoadPoint]] = {name: [] for name in subjects}
    for name, *point in rows:
        points_by_subject.setdefault(name, []).append(LoadPoint(*point))
    series = [
        LoadSeries(
            subject, [member.name for member in members[subject]], points_by_subject[subject]
        )
        for subject in sorted(points_by_subject)
    ]
    times = range(first_s, int(until_s) + 1, step_s)
    for at, load in enumerate(series if subjects else ()):
        names = traffic.list_subject_domains(load.Subject, members[load.Subject])
        timelines = recorder.open_timelines()
        series[at] = await recorder.workers.run(_add_traffic, timelines, load, names, times, slot_s)
    return LoadReport(first_s, int(until_s), step_s, series)


def _add_traffic(
    timelines: Timelines, load: LoadSeries, names: Sequence[str], times: range, slot_s: int
) -> LoadSeries:
    """Return a subject's load with its domains' requests and its deploys. Blocks."""
    requests = [traffic.read_series(timelines.store, name, times, slot_s) for name in names]
    condition = "subject = ? AND kind IN (?, ?) AND time BETWEEN ? AND ?"
    kinds = facts.CREATED, facts.UPDATED
    deploys = timelines.read_facts(condition, load.Subject, *kinds, times.start, times.stop)
    return replace(load, Requests=requests, Deploys=[fact.Time for fact in deploys])
