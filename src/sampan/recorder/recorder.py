"""The recorder's main task: record events, poll the host, and raise alerts.

Notes are buffered briefly and written in batches; a failure is written immediately. Problems and
queued messages are kept in memory and stored with the facts that caused them, so alerts are sent
even while the disk is full, and none is lost or repeated when the daemon restarts.
"""

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, cast

from msgspec import field
from msgspec.structs import replace

from sampan.engine.causes import get_current_cause
from sampan.engine.containers.io.logs import ContainerLogs
from sampan.engine.containers.operation import ContainerOperation, OperationDependencies
from sampan.engine.containers.record import HEALTH_UNHEALTHY, Container
from sampan.engine.events import ContainerRunExit, EventNote
from sampan.engine.findings import ProblemFinding, ProblemWatch
from sampan.engine.trash.store import Trash
from sampan.engine.updates.history.changes import find_replacing_change
from sampan.engine.updates.history.histories import ProjectHistories
from sampan.errors import InvalidArgument, NotFound, Unavailable
from sampan.linux.cgroups import CgroupLayout
from sampan.recorder import disks, facts
from sampan.recorder.alerts import Alerts
from sampan.recorder.event_translator import FactEntry
from sampan.recorder.facts import find_subject
from sampan.recorder.journal import RecorderJournal
from sampan.recorder.load import LoadSampler
from sampan.recorder.machine import MachineWatch
from sampan.recorder.messages import make_notice
from sampan.recorder.problems import Problems
from sampan.recorder.settings import RecorderSettings
from sampan.recorder.store import RecorderStore
from sampan.recorder.swarm.watch import SwarmWatch
from sampan.recorder.watching import Watches
from sampan.runtime.task_spec import ExitStatus
from sampan.wire.extensions.labels import DOMAIN
from sampan.wire.recorder.commands import join_command
from sampan.wire.recorder.records import RecordedFact

if TYPE_CHECKING:
    from sampan.recorder.sites.watch import SiteWatch
    from sampan.recorder.timeline import Timelines

log = logging.getLogger(__name__)

BATCH_DELAY_S = 2.0
_MIN_WRITE_INTERVAL_S = 0.1
_SITES_WATCH = "sites"  # the watch's name
_MAX_PENDING_NOTES = 500
_POLLS_PER_SAMPLE = 4


class Recorder(ContainerOperation, kw_only=True, dict=True):
    settings: RecorderSettings
    layout: CgroupLayout
    logs: ContainerLogs
    trash: Trash
    histories: ProjectHistories
    read_backup_webhook: Callable[[], Awaitable[str]]
    _has_notes: asyncio.Event = field(default_factory=asyncio.Event)
    _urgent: asyncio.Event = field(default_factory=asyncio.Event)
    _write_lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    _is_restored: bool = False
    _poll_count: int = 0
    _sites: "SiteWatch | None" = None  # created for the first domain

    def __post_init__(self) -> None:
        root = self.paths.data_root
        store = RecorderStore(root / "recorder.db")
        self.journal = RecorderJournal(store, self.settings, self._is_rollback)
        self.problems = Problems(self.settings)
        self.sampler = LoadSampler(self.layout)
        self.swarm = SwarmWatch(self.settings)
        self.alerts = Alerts(
            root / "alerts.json",
            self.workers,
            self.background,
            self._wake_now,
            self.read_backup_webhook,
            self.swarm.send_once,
        )
        open_problems = self.problems.open
        self.disks = disks.DiskWatch(
            **self._get_shared(), settings=self.settings, trash=self.trash, problems=open_problems
        )
        self.machine = MachineWatch(
            settings=self.settings,
            workers=self.workers,
            store=self.journal.store,
            problems=open_problems,
        )
        builtin_watches = [
            ProblemWatch("recorder", self._find_damage, "was removed"),
            self.disks.make_watch(),
            self.machine.make_watch(),
            ProblemWatch(_SITES_WATCH, self._find_outages, self._format_outage_resolution),
        ]
        self.watches = Watches(builtin_watches, self.events.watches, self.background)

    def _get_shared(self) -> OperationDependencies:
        return cast(
            "OperationDependencies",
            {name: getattr(self, name) for name in OperationDependencies.__annotations__},
        )

    async def run(self) -> None:
        """Record notes, poll periodically and send alerts until cancelled; errors are logged."""
        self.events.note_observers.append(self._handle_note)
        next_poll_s = 0.0
        while True:
            self._has_notes.clear()
            self._urgent.clear()
            is_due = time.monotonic() >= next_poll_s
            next_poll_s = (
                time.monotonic() + self.settings.poll_interval_s if is_due else next_poll_s
            )
            try:
                # The alert for a failed update includes the watches' findings.
                if is_due or self.problems.list_unannounced_updates():
                    await self._poll_watches()
                await self.background.run_to_completion(
                    self._run_cycle(should_poll=is_due), what="recorder"
                )
            except Exception:  # task boundary: the next iteration may succeed
                log.exception("recorder failed")
            await asyncio.sleep(_MIN_WRITE_INTERVAL_S)
            is_settling = not all(problem.is_announced for problem in self.problems.open.values())
            await _wait_with_timeout(
                self._has_notes, 0 if is_settling else next_poll_s - time.monotonic()
            )
            await _wait_with_timeout(
                self._urgent, min(BATCH_DELAY_S, next_poll_s - time.monotonic())
            )

    def _handle_note(self, note: EventNote) -> None:
        """Schedule a write: immediately for failures, backups or over 500 notes, else batched.

        Events of images, networks and `--rm` runs wait for the next poll.
        """
        event = note.event
        end = note.run_exit
        can_wait = note.container.auto_remove if note.container else event.number
        is_failure = end.status.code and not end.is_requested if end else not event.number
        if event.action in {"wait", "egress_seen"}:  # sent for each foreground run or destination
            is_failure = False
        if (
            len(self.events.notes) > _MAX_PENDING_NOTES
            or event.type == "backup"
            or (is_failure and not can_wait)
        ):
            self._wake_now()
        elif not can_wait:
            self._has_notes.set()

    def _wake_now(self) -> None:
        """Wake the main loop without the batching delay."""
        self._has_notes.set()
        self._urgent.set()

    async def flush(self) -> None:
        """Apply pending notes to the problems and write them; a write error is not raised."""
        async with self._write_lock:
            await self._process_notes()
            await self._write()

    async def refresh(self) -> None:
        """Poll the watches now, and announce or resolve their problems."""
        await self._poll_watches()
        await self.background.run_to_completion(self._run_cycle(should_poll=False), what="recorder")

    async def _poll_watches(self) -> None:
        """Flush the pending notes, then poll the watches and the swarm."""
        # Flush first, because the watches read the problems.
        await self.background.run_to_completion(self.flush(), what="recorder")
        await self.watches.poll()
        self.swarm.poll()

    async def dismiss(self, text: str) -> RecordedFact:
        """Dismiss the problem with this subject or subject suffix, and notify its watch.

        Returns the recorded fact. Raises NotFound, or InvalidArgument if `text` is ambiguous.
        """
        async with self._write_lock:
            await self._process_notes()
            visible = self.problems.list_visible()
            suffixes = f"/{text}", f" {text}"
            matches = (
                [text] if text in visible else [key for key in visible if key.endswith(suffixes)]
            )
            if not matches:
                raise NotFound(f"{text} has no open problem", hint="`sampan status` lists them")
            if matches[1:]:
                raise InvalidArgument(f"{text} may mean {' or '.join(matches)}")
            fact = self.problems.dismiss(
                matches[0], facts.sanitize_line(get_current_cause().describe())
            )
            fact = replace(fact, Time=time.time())
            self.journal.add(FactEntry(fact))
            await self._write()
        for watch in self.events.watches:
            if watch.on_dismiss and watch.name == visible[matches[0]].watch:
                await watch.on_dismiss(matches[0])
        return fact

    async def aclose(self) -> None:
        """Flush, record a clean shutdown, and close the request log and the database."""
        await self.flush()
        with suppress(Unavailable):
            await self.workers.run(self.machine.record_shutdown)
        if self._sites:
            self._sites.log.close()
        await self.workers.run(self.journal.store.close)

    async def delete_logs(self, identifiers: Sequence[str] | None) -> None:
        """Delete the log lines and health check output of containers; None means all removed ones.

        This covers the history, the open problems and the queued messages. Raises Unavailable.
        """
        existing = {container.id for container in self.registry.list_all()}

        def is_selected(identifier: str) -> bool:
            return identifier not in existing if identifiers is None else identifier in identifiers

        async with self._write_lock:
            await self._process_notes()
            self.problems.drop_quotes(is_selected)
            self.alerts.drop_container_output(is_selected)
            await self._write()
            await self.workers.run(self.journal.delete_output, is_selected)

    async def _run_cycle(self, *, should_poll: bool) -> None:
        """Process notes, announce and resolve problems, store the state, and start deliveries.

        With `should_poll`, also run the periodic poll and send reminders.
        """
        async with self._write_lock:
            await self._process_notes()
            await self._write()  # alerts are built from the database
            resolutions = await self._poll() if should_poll else []
            resolutions += self.problems.resolve_succeeded(self.swarm.list_successes())
            to_alert = self.problems.announce_due(time.monotonic(), time.time())
            covered = self.problems.list_covered()
            for ending in resolutions + self.problems.resolve_reported():
                resolution = replace(ending, Time=ending.Time or time.time())
                self.journal.add(FactEntry(resolution))
                if resolution.Subject not in covered:
                    to_alert.append(resolution)
            for fact in to_alert:
                await self._alert(fact)
            for fact in self.problems.remind_due(time.time()) if should_poll else ():
                await self._alert(fact, is_reminder=True)
            await self._write()
        self.alerts.start_delivery()

    async def _process_notes(self) -> None:
        """Apply pending notes and findings to problems and journal. Hold `_write_lock`.

        The first call loads the stored state. Backup errors are queued for the backup webhook.
        """
        if not self._is_restored:
            self._is_restored = True
            failed = self.registry.restarting_at_load
            containers = [
                failed.pop(container.id, container) for container in self.registry.list_all()
            ]
            self._catch_up(containers, await self.workers.run(self._load_state, containers))
        notes = self.events.notes
        batch = [notes.popleft() for _ in range(len(notes))]
        for entry in await self.workers.run(self.journal.translate, batch) if batch else ():
            self._apply_entry(entry)
        for note in batch:
            event = note.event
            if note.container and note.run_exit and note.run_exit.status.oom_at_limit:
                self.sampler.record_limit_reached(note.container)
            if event.type == "backup" and event.action == "restore-failed":
                self.problems.forget_dismissed("restore")  # it has happened again
            if event.type == "backup" and "error" in event.attributes:
                notice = make_notice(event.attributes["error"], event.action, event.actor_id)
                await self.alerts.enqueue_backup_failure(notice)
        for entry in self.watches.take_entries(self.problems.open):
            self._apply_entry(entry)
        for entry in self.swarm.take_entries(self.problems.open):
            self._apply_entry(entry)

    def _apply_entry(self, entry: FactEntry) -> None:
        """Apply the entry to the problems, and queue it in the journal if it is worth recording."""
        if self.problems.apply(entry, time.monotonic()):
            self.journal.add(entry)

    def _load_state(self, containers: Sequence[Container]) -> set[str]:
        """Load the stored problems and messages, and record the engine's start.

        Blocks. Returns the containers whose exit a killed daemon didn't record; none if the
        database is unavailable.
        """
        with suppress(Unavailable):
            problems, messages = self.journal.load_state()
            if disk_problem := problems.get(disks.DATA_DISK):  # older releases had no watches
                problems[disks.DATA_DISK] = replace(disk_problem, watch=disks.WATCH_NAME)
            self.problems.open.update(problems)
            self.alerts.queued.update(messages)
            with suppress(Unavailable):  # a full disk
                if reboot := self.machine.record_start():
                    self.journal.add(FactEntry(reboot))
            return self.journal.reconcile(containers)
        return set()

    def _catch_up(self, containers: Sequence[Container], unrecorded: set[str]) -> None:
        """Emit notes for the failures that began while the recorder wasn't running.

        These are non-zero exits among `unrecorded`, and unhealthy containers without an open
        problem.
        """
        unrecorded -= {note.event.actor_id for note in self.events.notes if note.run_exit}
        for container in containers:
            state = container.state
            if container.id in unrecorded and state.exit_code and not state.manually_stopped:
                end = ContainerRunExit(
                    ExitStatus(state.exit_code, state.finished_ns, state.oom_killed)
                )
                self.events.record_exit(
                    container, replace(end, is_attached=container.config.AttachStdin)
                )
            health = state.health if state.pid else None
            is_unhealthy = health and health.status == HEALTH_UNHEALTHY
            if health and is_unhealthy and find_subject(container) not in self.problems.open:
                output = "".join(result.output for result in health.log[-1:])
                self.record_note(container, "health", status=HEALTH_UNHEALTHY, output=output)

    async def _write(self) -> None:
        """Write the queued rows, open problems and queued messages, if anything has changed."""
        state: dict[str, object] = {**self.problems.open, **self.alerts.queued}
        if self.journal.needs_write(state):
            await self.workers.run(self.journal.write, state)

    async def _alert(self, fact: RecordedFact, *, is_reminder: bool = False) -> None:
        """Log the fact without container output, and queue its alert if there are receivers."""
        log.warning("%s", facts.add_text(facts.drop_quote(fact)).Text)  # the log is never purged
        if await self.alerts.has_receivers():
            self.alerts.enqueue(
                await self.open_timelines().make_message(fact, is_reminder=is_reminder)
            )

    def _is_rollback(self, container: Container, previous_id: str) -> bool:
        """Return whether the change that replaced the container `previous_id` was a rollback."""
        change = find_replacing_change(
            self.histories.list_changes(container.history_key), previous_id
        )
        return change is not None and change.Command == "rollback"

    def open_timelines(self) -> "Timelines":
        from sampan.recorder.timeline import Timelines  # loaded on first use

        return Timelines(
            self.journal.store,
            self.problems.list_visible(),
            self.logs,
            self.trash,
            self.histories,
        )

    # --- polls ------------------------------------------------------------------------------------

    async def _poll(self) -> list[RecordedFact]:
        """Measure the load, reload receivers, probe sites, and return problem resolutions."""
        tasks = self.live.tasks
        containers = self.registry.list_all()
        runs = [
            (container, tasks[container.id].spec.cgroup_path)
            for container in containers
            if container.id in tasks
        ]
        await self.workers.run(self._measure, runs, containers)
        await self.alerts.reload()
        outages = self.swarm.map_outages() or None
        pinned = self.swarm.list_pinned(self.problems.open)
        if self._sites:
            await self._sites.poll()
            pinned |= self._sites.list_failing_services()
        return self.problems.resolve_recovered(
            self.registry.list_all(), outages, time.monotonic(), pinned
        )

    def _measure(self, runs: list[tuple[Container, str]], containers: Sequence[Container]) -> None:
        """Poll the load; periodically store a sample and expire old records. Blocks."""
        self.sampler.poll(runs)
        self._poll_count += 1
        with suppress(Unavailable):  # the next write reports the error
            if self._poll_count % _POLLS_PER_SAMPLE == 0:
                self.journal.add_samples(self.sampler.take_samples())
            self.journal.expire(containers)

    async def _find_outages(self) -> list[ProblemFinding]:
        """Return site outages; create the site watch once there is a domain or a site problem."""
        if self._sites is None:
            has_domain = any(
                DOMAIN in container.control_labels for container in self.registry.list()
            )
            has_problem = any(
                problem.watch == _SITES_WATCH for problem in self.problems.open.values()
            )
            if not (has_domain or has_problem):
                return []
            from sampan.recorder.sites.watch import open_site_watch

            self._sites = await open_site_watch(
                self._get_shared(), self.settings, self.journal.store, self.problems.open
            )
        return self._sites.find_problems()

    def _format_outage_resolution(self, subject: str) -> str:
        assert self._sites is not None  # it exists whenever a site has a problem
        return self._sites.format_resolution(subject)

    async def _find_damage(self) -> list[ProblemFinding]:
        """Return a finding while corrupt databases that were moved aside still exist."""
        files = await self.workers.run(self.journal.store.list_damaged)
        if not files:
            return []
        detail = (
            f"it was moved to {files[0]}; the history, open problems and pending alerts were reset"
        )
        command = join_command(["rm", *map(str, files)])
        return [ProblemFinding("the recorder's file", "was found damaged", detail, command)]


async def _wait_with_timeout(event: asyncio.Event, timeout_s: float) -> None:
    """Wait for the event, and return without an error after `timeout_s`."""
    with suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            await event.wait()
