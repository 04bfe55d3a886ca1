"""The recorder's routes. wire/recorder/records.py defines their responses.

    GET /sampan/status;  GET /sampan/subjects
    GET /sampan/history?name=&since=&until=&limit=    a timeline with its last `limit` facts;
                                                      with `near=1` also for a misspelt name
    GET /sampan/logs?name=&since=&until=&tail=        merged logs as JSON lines; `name` repeats;
                                                      with `removed=1` only of removed containers
    GET /sampan/history/log?name=&number=             a run's saved log lines; by default the last
    GET /sampan/load?name=&since=&until=&points=      `name` repeats; without it, all subjects
    GET /sampan/egress?name=                          destinations (wire/recorder/egress.py)
    GET, POST, DELETE /sampan/alerts?id=              receivers;  POST /sampan/alerts/test?id=
    POST /sampan/alerts/dismiss?name=                 dismisses a problem

With `directory`, history and logs prefer the services of that client directory's project.
Handlers flush before reading, so responses include all events. Their code is loaded on demand.
"""

import time
from collections.abc import AsyncIterator
from contextlib import suppress

from aiohttp import web
from msgspec.structs import replace

from sampan.engine.backups.coverage import BackupCoverage
from sampan.engine.containers.io.logs import LogSelection
from sampan.engine.containers.record import Container
from sampan.engine.containers.registry import AmbiguousId
from sampan.engine.domains.targets import list_domains
from sampan.engine.events import EngineEvent
from sampan.errors import InvalidArgument, Unavailable
from sampan.lib.ids import SHORT_ID_LENGTH
from sampan.lib.structs import BaseComponent
from sampan.recorder.alert_formats import detect_format
from sampan.recorder.delivery import AlertReceiver
from sampan.recorder.facts import find_subject
from sampan.recorder.recorder import Recorder
from sampan.server.call import EngineCall
from sampan.server.routers.container_io import parse_tail, read_timestamp_ns
from sampan.server.routers.events import parse_timestamp_ns
from sampan.server.routes import EngineRoute, json_route, with_body
from sampan.server.streams import send_bytes
from sampan.wire.recorder.records import ReceiverRequest

_MAX_POINTS = 1500


class RecorderRouter(BaseComponent, kw_only=True):
    recorder: Recorder
    backups: BackupCoverage

    def routes(self) -> list[EngineRoute]:
        alerts = self.recorder.alerts

        def add(_call: EngineCall, request: ReceiverRequest) -> object:
            url = request.URL.strip()
            return alerts.add(AlertReceiver(url, request.Heartbeat, detect_format(url)))

        return [
            json_route("GET /sampan/status", self._get_status),
            EngineRoute("GET", "/sampan/subjects", self._list_subjects),
            json_route("GET /sampan/history", self._get_timeline),
            json_route("GET /sampan/history/log", self._read_log),
            EngineRoute("GET", "/sampan/logs", self._send_logs),
            EngineRoute("GET", "/sampan/load", self._get_load),
            json_route("GET /sampan/egress", self._get_egress),
            json_route("GET /sampan/alerts", lambda _: alerts.describe()),
            json_route("POST /sampan/alerts", with_body(ReceiverRequest, add), 201),
            json_route("DELETE /sampan/alerts", lambda call: alerts.remove(call.text("id")), 204),
            json_route("POST /sampan/alerts/dismiss", self._dismiss),
            json_route("POST /sampan/alerts/test", lambda call: alerts.test(call.text("id"))),
        ]

    async def _find_subject(self, text: str, directory: str = "") -> str:
        """Flush, then return the subject of a name, id or domain; swarm names count too.

        A domain yields its open problem's subject, or else its service. Raises NothingRecorded, or
        InvalidArgument if the name is ambiguous.
        """
        recorder = self.recorder
        await recorder.flush()
        container = self._find_container(text)
        if container and (text == container.name or len(text) >= SHORT_ID_LENGTH):
            return find_subject(container)
        from sampan.recorder.names import (
            NothingRecorded,
            find_project_service,
            list_directory_projects,
            resolve_subject,
        )

        if directory:
            projects = list_directory_projects(recorder.registry.list(), directory)
            store = recorder.journal.store
            with suppress(Unavailable):  # an open problem is found without the database
                if local := await recorder.workers.run(find_project_service, store, projects, text):
                    return local
        problems = recorder.problems.list_visible()
        if serving := [
            member for member in recorder.registry.list() if text in list_domains(member)
        ]:
            with_problems = (subject for subject in problems if subject.endswith(f" {text}"))
            return next(with_problems, find_subject(serving[0]))
        swarm = recorder.swarm.find_view()
        swarm_subject = swarm.find_subject(text) if swarm else None
        if swarm_subject == text:
            return text
        if (
            swarm_subject
            and "/" in text
            and text not in map(find_subject, recorder.registry.list())
        ):
            return swarm_subject  # not the history of the project that the stack has adopted
        try:
            return await recorder.workers.run(
                resolve_subject, recorder.journal.store, problems, text
            )
        except NothingRecorded:
            if swarm_subject is None:
                raise
            return swarm_subject

    def _find_container(self, text: str) -> Container | None:
        try:
            return self.recorder.registry.find(text) if "/" not in text else None
        except AmbiguousId:  # a service name such as "db" can also begin several IDs
            return None

    async def _dismiss(self, call: EngineCall) -> object:
        """Dismiss the problem of `name`, a subject or a container name; return the new fact."""
        text = call.text("name")
        container = self._find_container(text)
        is_named = container and text == container.name
        return await self.recorder.dismiss(
            find_subject(container) if container and is_named else text
        )

    async def _get_status(self, _call: EngineCall) -> object:
        """Poll the watches, then return the EngineStatus."""
        from sampan.recorder.reports import report_status

        await self.recorder.refresh()
        return await report_status(self.recorder, self.backups)

    async def _list_subjects(self, call: EngineCall) -> web.Response:
        """Flush, and reply with the subjects and their containers."""
        from sampan.recorder.subjects import list_subjects

        return call.reply_plain(await list_subjects(self.recorder))

    async def _get_timeline(self, call: EngineCall) -> object:
        """Poll the watches, and return the timeline of `name` with its last `limit` (200) facts.

        With `near`, an unknown name falls back to a similar one and sets `IsGuess`. Without
        `until`, a manager adds the swarm's state.
        """
        from sampan.recorder.names import NothingRecorded

        await self.recorder.refresh()  # for the findings that concern the subject
        is_guess = False
        try:
            subject = await self._find_subject(call.text("name"), call.text("directory"))
        except NothingRecorded as error:
            if not (error.nearest and call.flag("near")):
                raise
            subject = await self._find_subject(error.nearest, call.text("directory"))
            is_guess = True
        since_s, until_s = _read_span(call)
        timeline = await self.recorder.open_timelines().build(subject, since_s, until_s)
        if not until_s and (swarm := self.recorder.swarm.find_view()):
            timeline = swarm.extend_timeline(timeline, since_s)
        limit = max(1, call.integer("limit") or 200)
        return replace(timeline, Facts=timeline.Facts[-limit:], IsGuess=is_guess)

    async def _get_egress(self, call: EngineCall) -> object:
        from sampan.recorder.egress.report import report_egress

        subject = await self._find_subject(call.text("name"), call.text("directory"))
        if subject.endswith("/"):
            raise InvalidArgument(f"{subject[:-1]} is a project: name one of its services")
        return await report_egress(self.recorder, subject)

    async def _read_log(self, call: EngineCall) -> object:
        """Return the saved log lines of record `number`, or of the last run of `name`."""
        name = call.text("name")
        number = min(abs(call.integer("number") or 0), 2**62)
        read = self.recorder.open_timelines().read_log
        subject = await self._find_subject(name, call.text("directory"))
        return await self.recorder.workers.run(read, subject, name, number)

    async def _send_logs(self, call: EngineCall) -> web.StreamResponse:
        """Stream the logs of the named services' current and removed containers, in time order."""
        from sampan.engine.trash.service_logs import ServiceLogs

        logs = ServiceLogs(self.recorder.logs, self.recorder.trash.logs)
        services = [
            logs.find_service(name) or await self._find_subject(name, call.text("directory"))
            for name in call.texts("name")
        ]
        selection = LogSelection(
            tail=parse_tail(call.text("tail")),
            since_ns=read_timestamp_ns(call, "since"),
            until_ns=read_timestamp_ns(call, "until"),
        )
        chunks = logs.read(services, selection, only_removed=call.flag("removed"))
        return await send_bytes(call, chunks, "application/x-ndjson")

    async def _get_load(self, call: EngineCall) -> web.Response:
        """Reply with the LoadReport; the defaults are 60 points and the last hour.

        A project stands for its services. Raises InvalidArgument unless `points` is 1 to 1500.
        """
        from sampan.recorder.names import list_services
        from sampan.recorder.reports import report_load

        since_s, until_s = _read_span(call)
        points = call.integer("points") or 60
        if not 0 < points <= _MAX_POINTS:
            raise InvalidArgument(f"points must be between 1 and {_MAX_POINTS}")
        subjects = []
        for name in call.texts("name"):
            subject = await self._find_subject(name)
            if subject.endswith("/"):
                store = self.recorder.journal.store
                subjects += await self.recorder.workers.run(list_services, store, subject)
            else:
                subjects.append(subject)
        until_s = until_s or time.time()
        span_s = since_s if call.text("since") else until_s - 3600, until_s
        return call.reply_plain(await report_load(self.recorder, subjects, span_s, points))

    async def read_events(
        self, span_ns: tuple[int, int], first_live_number: int
    ) -> AsyncIterator[list[EngineEvent]]:
        """Yield a time span's recorded events, except this daemon's from `first_live_number` on.

        Flushes first, and yields pages that may be empty. A database error ends the stream
        silently.
        """
        recorder = self.recorder
        after_id = -1
        await recorder.flush()
        with suppress(Unavailable):  # clients still get the newer events
            while after_id:
                read = recorder.journal.read_events
                after_id, events = await recorder.workers.run(
                    read, after_id, span_ns, first_live_number
                )
                yield events


def _read_span(call: EngineCall) -> tuple[float, float]:
    """Return `since` and `until` in seconds, 0 if unset. Raises InvalidArgument if reversed."""
    since_ns, until_ns = (parse_timestamp_ns(call.text(name)) or 0 for name in ("since", "until"))
    if 0 < until_ns < since_ns:
        raise InvalidArgument("`since` time cannot be after `until` time")
    return min(since_ns, 2**63) / 1e9, min(until_ns, 2**63) / 1e9
