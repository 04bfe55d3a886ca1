"""Follows the starts and exits of a project's containers in the engine's events.

One thread reads the event stream and fills a queue. `listen` opens the stream before anything is
started, so that nothing is missed.
"""

from collections.abc import Collection
from queue import Empty, SimpleQueue
from threading import Thread

from sampan.client.api import encode_filters
from sampan.client.exchange import Response
from sampan.compose.api import EngineApi, Json
from sampan.compose.model.labels import HOOK, ONEOFF, PROJECT, SERVICE
from sampan.errors import SampanError, Unavailable
from sampan.lib.records import LightRecord

STARTED = "started"
EXITED = "ended"
FAILED = "failed"


class ContainerChange(LightRecord, frozen=True, kw_only=True):
    """A container's start or exit. `timestamp` is the engine's time in seconds, as text."""

    kind: str
    container: str = ""
    name: str = ""
    service: str = ""
    exit_code: int = 0
    timestamp: str = ""
    failure: SampanError | None = None


def parse_container_event(event: Json) -> ContainerChange | None:
    """Return the start or exit that an event reports; None for other events, one-offs, hooks."""
    action = event.get("Action")
    if action not in {"start", "die"}:
        return None
    actor = event.get("Actor") or {}
    attributes = actor.get("Attributes") or {}
    if attributes.get(ONEOFF, "") == "True" or HOOK in attributes:
        return None
    nanos = int(event.get("timeNano") or 0)
    return ContainerChange(
        kind=STARTED if action == "start" else EXITED,
        container=str(actor.get("ID", "")),
        name=attributes.get("name", ""),
        service=attributes.get(SERVICE, ""),
        exit_code=int(attributes.get("exitCode") or 0),
        timestamp=f"{nanos // 10**9}.{nanos % 10**9:09d}",
    )


class ProjectMonitor:
    """The queue of starts and exits of one project's containers."""

    def __init__(self, api: EngineApi, project: str) -> None:
        self._api = api
        self._project = project
        self.queue: SimpleQueue[ContainerChange] = SimpleQueue()
        self._response: Response | None = None

    def listen(self) -> None:
        """Open the event stream and read it in a thread; no later event is missed."""
        filters = {"type": ["container"], "label": [f"{PROJECT}={self._project}"]}
        self._response = self._api.stream_events(encode_filters(filters))
        Thread(target=self._read_events, args=(self._response,), daemon=True).start()

    def _read_events(self, response: Response) -> None:
        """Queue the container changes in an event stream, and then its end as a failure."""
        try:
            for event in self._api.client.iter_objects(response):
                if (change := parse_container_event(event)) is not None:
                    self.queue.put(change)
        except SampanError as error:
            self.queue.put(ContainerChange(kind=FAILED, failure=error))
        else:
            closed_error = Unavailable("the daemon closed the connection: it may have stopped")
            self.queue.put(ContainerChange(kind=FAILED, failure=closed_error))

    def get_next(self, timeout_s: float | None) -> ContainerChange | None:
        """Return the next start or exit, or None after the timeout. Raises the stream's failure."""
        try:
            change = self.queue.get(timeout=timeout_s)
        except Empty:
            return None
        if change.failure is not None:
            raise change.failure
        return change

    def get_next_after_exits(
        self, exited: Collection[str], grace_s: float
    ) -> ContainerChange | None:
        """Return the next change when nothing is running; None if none of `exited` restarts.

        Waits for `grace_s`, and once more if one of them is restarting or running by then.
        """
        change = self.get_next(grace_s)
        # an inspection waits for a start that is under way
        if change is None and not all(
            has_exited_permanently(self._api, container) for container in exited
        ):
            return self.get_next(grace_s)
        return change

    def close(self) -> None:
        if self._response is not None:
            self._response.close()


def has_exited_permanently(api: EngineApi, container: str) -> bool:
    """Return whether an exited container is not being restarted; True if inspection fails."""
    try:
        state = api.inspect_container(container)["State"]
    except SampanError:
        return True
    return not (state.get("Restarting") or state.get("Running"))
