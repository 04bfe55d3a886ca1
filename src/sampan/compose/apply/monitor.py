"""Follows what happens to a project's containers, from the engine's events.

One thread reads the event stream and puts what matters into a queue: a container started, or ended
with a status. The stream is opened by `listen`, before anything is started, so that nothing is
missed. `ends_for_good` tells an end from a restart by policy.
"""

from queue import Empty, SimpleQueue
from threading import Thread

from sampan.client.api import encode_filters
from sampan.client.exchange import Response
from sampan.compose.api import EngineApi, Json
from sampan.compose.model.labels import ONEOFF, PROJECT, SERVICE
from sampan.errors import SampanError
from sampan.lib.records import Record

STARTED, ENDED, FAILED = "started", "ended", "failed"


class Happening(Record, frozen=True, kw_only=True):
    """`moment` is the engine's time in seconds (as text), `status` that of an end."""

    kind: str
    container: str = ""
    name: str = ""
    service: str = ""
    status: int = 0
    moment: str = ""
    failure: SampanError | None = None


def happening_of(event: Json) -> Happening | None:
    """What an engine event means here; None when it means nothing."""
    action = event.get("Action")
    if action not in {"start", "die"}:
        return None
    actor = event.get("Actor") or {}
    attributes = actor.get("Attributes") or {}
    if attributes.get(ONEOFF, "") == "True":
        return None
    nanos = int(event.get("timeNano") or 0)
    return Happening(
        kind=STARTED if action == "start" else ENDED,
        container=str(actor.get("ID", "")),
        name=attributes.get("name", ""),
        service=attributes.get(SERVICE, ""),
        status=int(attributes.get("exitCode") or 0),
        moment=f"{nanos // 10**9}.{nanos % 10**9:09d}",
    )


class Monitor:
    """The happenings of one project."""

    def __init__(self, api: EngineApi, project: str) -> None:
        self._api = api
        self._project = project
        self.queue: SimpleQueue[Happening] = SimpleQueue()
        self._response: Response | None = None

    def listen(self) -> None:
        """Open the event stream and read it in a thread; no later event is missed."""
        filters = {"type": ["container"], "label": [f"{PROJECT}={self._project}"]}
        self._response = self._api.events(encode_filters(filters))
        Thread(target=self._read, args=(self._response,), daemon=True).start()

    def _read(self, response: Response) -> None:
        try:
            for event in self._api.client.objects(response):
                if (found := happening_of(event)) is not None:
                    self.queue.put(found)
        except SampanError as error:
            self.queue.put(Happening(kind=FAILED, failure=error))

    def take_next(self, timeout_s: float | None) -> Happening | None:
        """None when nothing happens in time. Raises what ended the stream."""
        try:
            found = self.queue.get(timeout=timeout_s)
        except Empty:
            return None
        if found.failure is not None:
            raise found.failure
        return found

    def close(self) -> None:
        if self._response is not None:
            self._response.close()


def ends_for_good(api: EngineApi, container: str) -> bool:
    """Whether an ended container stays so: not when the engine is about to start it again."""
    try:
        state = api.inspect_container(container)["State"]
    except SampanError:
        return True
    return not (state.get("Restarting") or state.get("Running"))
