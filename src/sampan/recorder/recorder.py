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
from sampan.engine.containers.record import HEALTH_UNHEALTHY, Container
from sampan.engine.containers.verb import ContainerOperation, OperationDependencies
from sampan.engine.events import ContainerRunExit, EventNote
from sampan.engine.findings import ProblemFinding, ProblemWatch
from sampan.engine.trash.store import Trash
from sampan.engine.updates.changes import find_replacing_change
from sampan.engine.updates.history import ProjectHistories
from sampan.errors import InvalidArgument, NotFound, Unavailable
from sampan.lib.labels import DOMAIN
from sampan.linux.cgroups import CgroupLayout
from sampan.recorder import disks, facts
from sampan.recorder.alerts import Alerts
from sampan.recorder.facts import find_subject
from sampan.recorder.journal import RecorderJournal
from sampan.recorder.load import LoadSampler
from sampan.recorder.machine import MachineWatch
from sampan.recorder.messages import make_notice
from sampan.recorder.narrator import FactEntry
from sampan.recorder.problems import Problems
from sampan.recorder.settings import RecorderSettings
from sampan.recorder.store import RecorderStore
from sampan.recorder.swarm.watch import SwarmWatch
from sampan.recorder.watching import Watches
from sampan.runtime.task_spec import ExitStatus
from sampan.wire.recorder.commands import join_command
from sampan.wire.recorder.records import RecordedFact

if TYPE_CHECKING:
    from sampan.recorder.sites.watch import SiteWatch
    from sampan.recorder.story import Stories

log = logging.getLogger(__name__)

GATHER_S, _PAUSE_S = 2.0, 0.1  # batching delay; minimum interval between writes
_SITES = "sites"  # the watch's name
_NOTES_AT_ONCE = 500
_LOOKS_IN_A_SAMPLE = 4


class Recorder(ContainerOperation, kw_only=True, dict=True):
    settings: RecorderSettings
    layout: CgroupLayout
    logs: ContainerLogs
    trash: Trash
    histories: ProjectHistories
    read_backup_webhook: Callable[[], Awaitable[str]]
    _noted: asyncio.Event = field(default_factory=asyncio.Event)
    _urgent: asyncio.Event = field(default_factory=asyncio.Event)
    _writing: asyncio.Lock = field(default_factory=asyncio.Lock)
    _is_restored: bool = False
    _looks: int = 0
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
            self._hurry,
            self.read_backup_webhook,
            self.swarm.send_once,
        )
        opened = self.problems.open
        self.disks = disks.DiskWatch(
            **self._get_shared(), settings=self.settings, trash=self.trash, problems=opened
        )
        self.machine = MachineWatch(
            settings=self.settings, workers=self.workers, store=self.journal.store, problems=opened
        )
        own = [
            ProblemWatch("recorder", self._find_damage, "was removed"),
            self.disks.make_watch(),
            self.machine.make_watch(),
            ProblemWatch(_SITES, self._find_outages, self._word_outages_end),
        ]
        self.watches = Watches(own, self.events.watches, self.background)

    def _get_shared(self) -> OperationDependencies:
        return cast(
            "OperationDependencies",
            {name: getattr(self, name) for name in OperationDependencies.__annotations__},
        )

    async def run(self) -> None:
        """Record and alert until cancelled."""
        self.events.note_observers.append(self._hear)
        look_s = 0.0
        while True:
            self._noted.clear()
            self._urgent.clear()
            is_due = time.monotonic() >= look_s
            look_s = time.monotonic() + self.settings.look_s if is_due else look_s
            try:
                if is_due or self.problems.list_untold_updates():  # their alerts include findings
                    await self._ask_watches()
                await self.background.run_to_completion(self._work(looks=is_due), what="recorder")
            except Exception:  # task boundary: the next iteration may succeed
                log.exception("recorder failed")
            await asyncio.sleep(_PAUSE_S)
            is_settling = not all(problem.is_announced for problem in self.problems.open.values())
            await _wait(self._noted, 0 if is_settling else look_s - time.monotonic())
            await _wait(self._urgent, min(GATHER_S, look_s - time.monotonic()))

    def _hear(self, note: EventNote) -> None:
        """Schedule a write. Events of images, networks and `--rm` runs wait for the next poll."""
        event = note.event
        end = note.end
        is_passing = note.container.auto_remove if note.container else event.number
        is_fault = end.status.code and not end.is_asked if end else not event.number
        if event.action == "wait":  # sent for each foreground run
            is_fault = False
        if (
            len(self.events.notes) > _NOTES_AT_ONCE
            or event.type == "backup"
            or (is_fault and not is_passing)
        ):
            self._hurry()
        elif not is_passing:
            self._noted.set()

    def _hurry(self) -> None:
        """Wake the main loop without the batching delay."""
        self._noted.set()
        self._urgent.set()

    async def flush(self) -> None:
        """Apply pending notes to the problems and write them; a write error is not raised."""
        async with self._writing:
            await self._take_notes()
            await self._write()

    async def refresh(self) -> None:
        """Poll the watches now, and announce or resolve their problems."""
        await self._ask_watches()
        await self.background.run_to_completion(self._work(looks=False), what="recorder")

    async def _ask_watches(self) -> None:
        # They read the problems.
        await self.background.run_to_completion(self.flush(), what="recorder")
        await self.watches.ask()
        self.swarm.poll()

    async def dismiss(self, text: str) -> RecordedFact:
        """Dismiss the problem with this subject or subject suffix, and notify its watch.

        Returns the recorded fact. Raises NotFound, or InvalidArgument if `text` is ambiguous.
        """
        async with self._writing:
            await self._take_notes()
            shown = self.problems.list_shown()
            endings = f"/{text}", f" {text}"
            matches = [text] if text in shown else [key for key in shown if key.endswith(endings)]
            if not matches:
                raise NotFound(f"{text} has no open problem", hint="`sampan status` lists them")
            if matches[1:]:
                raise InvalidArgument(f"{text} may mean {' or '.join(matches)}")
            fact = self.problems.dismiss(matches[0], facts.clean(get_current_cause().describe()))
            fact = replace(fact, Time=time.time())
            self.journal.add(FactEntry(fact))
            await self._write()
        for watch in self.events.watches:
            if watch.on_dismiss and watch.name == shown[matches[0]].watch:
                await watch.on_dismiss(matches[0])
        return fact

    async def aclose(self) -> None:
        """Flush, record a clean shutdown, and close the request log and the database."""
        await self.flush()
        with suppress(Unavailable):
            await self.workers.run(self.machine.note_end)
        if self._sites:
            self._sites.log.close()
        await self.workers.run(self.journal.store.close)

    async def forget_logs(self, identifiers: Sequence[str] | None) -> None:
        """Delete the log lines and health check output of containers; None means all removed ones.

        This covers the history, the open problems and the queued messages. Raises Unavailable.
        """
        present = {container.id for container in self.registry.list_all()}

        def is_doomed(identifier: str) -> bool:
            return identifier not in present if identifiers is None else identifier in identifiers

        async with self._writing:
            await self._take_notes()
            self.problems.drop_quotes(is_doomed)
            self.alerts.drop_foreign_text(is_doomed)
            await self._write()
            await self.workers.run(self.journal.forget_output, is_doomed)

    async def _work(self, *, looks: bool) -> None:
        """Process notes, announce and resolve problems, store the state, and start deliveries.

        With `should_poll`, also run the periodic poll and send reminders.
        """
        async with self._writing:
            await self._take_notes()
            await self._write()  # alerts are built from the database
            ends = await self._look() if looks else []
            ends += self.problems.end_succeeded(self.swarm.list_successes())
            news = self.problems.announce_due(time.monotonic(), time.time())
            followers = self.problems.list_followers()
            for ending in ends + self.problems.end_reported():
                end = replace(ending, Time=ending.Time or time.time())
                self.journal.add(FactEntry(end))
                if end.Subject not in followers:
                    news.append(end)
            for fact in news:
                await self._alert(fact)
            for fact in self.problems.remind_due(time.time()) if looks else ():
                await self._alert(fact, is_reminder=True)
            await self._write()
        self.alerts.deliver()

    async def _take_notes(self) -> None:
        """Apply pending notes and findings to problems and journal. Hold `_writing`.

        The first call loads the stored state. Backup errors are queued for the backup webhook.
        """
        if not self._is_restored:
            self._is_restored, failed = True, self.registry.restarting_at_load
            containers = [
                failed.pop(container.id, container) for container in self.registry.list_all()
            ]
            self._catch_up(containers, await self.workers.run(self._restore, containers))
        notes = self.events.notes
        batch = [notes.popleft() for _ in range(len(notes))]
        for entry in await self.workers.run(self.journal.narrate, batch) if batch else ():
            self._take(entry)
        for note in batch:
            event = note.event
            if note.container and note.end and note.end.status.oom_at_limit:
                self.sampler.note_limit_reached(note.container)
            if event.type == "backup" and event.action == "restore-failed":
                self.problems.forget_dismissed("restore")  # it has happened again
            if event.type == "backup" and "error" in event.attributes:
                notice = make_notice(event.attributes["error"], event.action, event.actor_id)
                await self.alerts.put_backup_failure(notice)
        for entry in self.watches.take_news(self.problems.open):
            self._take(entry)
        for entry in self.swarm.take_news(self.problems.open):
            self._take(entry)

    def _take(self, entry: FactEntry) -> None:
        if self.problems.take(entry, time.monotonic()):
            self.journal.add(entry)

    def _restore(self, containers: Sequence[Container]) -> set[str]:
        """Load the state.

        Return the containers whose exit a killed daemon didn't record. Blocks.
        """
        with suppress(Unavailable):
            problems, messages = self.journal.load_state()
            if full := problems.get(disks.DATA_DISK):  # older releases had no watches
                problems[disks.DATA_DISK] = replace(full, watch=disks.WATCH)
            self.problems.open.update(problems)
            self.alerts.waiting.update(messages)
            with suppress(Unavailable):  # a full disk
                if reboot := self.machine.note_start():
                    self.journal.add(FactEntry(reboot))
            return self.journal.meet(containers)
        return set()

    def _catch_up(self, containers: Sequence[Container], unrecorded: set[str]) -> None:
        """Emit notes for the failures that began while the recorder wasn't running."""
        unrecorded -= {note.event.actor_id for note in self.events.notes if note.end}
        for container in containers:
            state = container.state
            if container.id in unrecorded and state.exit_code and not state.manually_stopped:
                end = ContainerRunExit(
                    ExitStatus(state.exit_code, state.finished_ns, state.oom_killed)
                )
                self.events.record_exit(
                    container, replace(end, is_attended=container.config.AttachStdin)
                )
            health = state.health if state.pid else None
            is_unhealthy = health and health.status == HEALTH_UNHEALTHY
            if health and is_unhealthy and find_subject(container) not in self.problems.open:
                output = "".join(result.output for result in health.log[-1:])
                self.record_note(container, "health", status=HEALTH_UNHEALTHY, output=output)

    async def _write(self) -> None:
        state: dict[str, object] = {**self.problems.open, **self.alerts.waiting}
        if self.journal.is_behind(state):
            await self.workers.run(self.journal.write, state)

    async def _alert(self, fact: RecordedFact, *, is_reminder: bool = False) -> None:
        """Log the fact, and queue its alert if there are receivers."""
        log.warning("%s", facts.add_text(facts.drop_quote(fact)).Text)  # the log is never purged
        if await self.alerts.has_receivers():
            self.alerts.put(await self.open_stories().make_message(fact, is_reminder=is_reminder))

    def _is_rollback(self, container: Container, former_id: str) -> bool:
        change = find_replacing_change(
            self.histories.list_changes(container.history_key), former_id
        )
        return change is not None and change.Command == "rollback"

    def open_stories(self) -> "Stories":
        from sampan.recorder.story import Stories  # loaded on first use

        return Stories(
            self.journal.store,
            self.problems.list_shown(),
            self.logs,
            self.trash,
            self.histories,
        )

    # --- polls ------------------------------------------------------------------------------------

    async def _look(self) -> list[RecordedFact]:
        """Measure the load, reload receivers, probe sites, and return problem resolutions."""
        tasks = self.live.tasks
        containers = self.registry.list_all()
        runs = [
            (container, tasks[container.id].spec.cgroup_path)
            for container in containers
            if container.id in tasks
        ]
        await self.workers.run(self._measure, runs, containers)
        await self.alerts.reread()
        swarm = self.swarm.map_outages() or None
        held = self.swarm.list_held(self.problems.open)
        if self._sites:
            await self._sites.look()
            held |= self._sites.list_ailing()
        return self.problems.review(self.registry.list_all(), swarm, time.monotonic(), held)

    def _measure(self, runs: list[tuple[Container, str]], containers: Sequence[Container]) -> None:
        """Poll the load; periodically store a sample and expire old records. Blocks."""
        self.sampler.look(runs)
        self._looks += 1
        with suppress(Unavailable):  # the next write reports the error
            if self._looks % _LOOKS_IN_A_SAMPLE == 0:
                self.journal.add_samples(self.sampler.take_samples())
            self.journal.expire(containers)

    async def _find_outages(self) -> list[ProblemFinding]:
        """Return site outages; create the site watch once there is a domain or a site problem."""
        if self._sites is None:
            has_domain = any(
                DOMAIN in container.control_labels for container in self.registry.list()
            )
            has_problem = any(problem.watch == _SITES for problem in self.problems.open.values())
            if not (has_domain or has_problem):
                return []
            from sampan.recorder.sites.watch import open_site_watch

            self._sites = await open_site_watch(
                self._get_shared(), self.settings, self.journal.store, self.problems.open
            )
        return self._sites.find()

    def _word_outages_end(self, subject: str) -> str:
        assert self._sites is not None  # it exists whenever a site has a problem
        return self._sites.word_end(subject)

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


async def _wait(event: asyncio.Event, limit_s: float) -> None:
    """Wait for the event, and return without an error after `timeout_s`."""
    with suppress(TimeoutError):
        async with asyncio.timeout(limit_s):
            await event.wait()
