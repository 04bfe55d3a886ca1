"""Send a project's deploy or rollback to the engine, and follow it.

The first Ctrl-C cancels the change, and the second exits without waiting. After any other signal,
or a lost connection, the engine continues the change.
"""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from threading import Event, Thread

from sampan.client.errors import ConnectFailed, EngineError
from sampan.client.exchange import Response, quote
from sampan.compose.api import FORBIDDEN, NOT_FOUND, EngineApi, Json
from sampan.compose.apply.progress import Progress, StepEvent, StepPhase, StepReporter
from sampan.errors import Conflict, SampanError, Unavailable
from sampan.wire.extensions.features import CHANGE_CONTROL, PROJECT_CHANGES
from sampan.wire.projects.commands import format_discard_command

TYPE_CHECKING = False
if TYPE_CHECKING:
    from sampan.wire.projects.records import (
        DeployRequestJson,
        DiscardResultJson,
        ProjectHeadJson,
        ReleaseViewJson,
        RollbackPreviewJson,
        RollbackRequestJson,
        RunningChangeViewJson,
    )

POLL_INTERVAL_S = 0.2
WATCH_DELAY_S = 2.0  # a quick change needs no second connection


class PlanOutdated(Conflict):
    def __init__(self, project: str) -> None:
        super().__init__(
            f"other commands keep changing the containers of {project}: try again later"
        )


def make_change_id() -> str:
    return os.urandom(16).hex()


class BaseChanges:
    """The requests that are the same for a project and for an atomic stack.

    `last_number` and `running` are as of the latest `refresh_head`.
    """

    KIND: str
    FEATURE: str
    LOST_HINT: str  # what happens after a lost connection

    def __init__(
        self, api: EngineApi, project: str, progress: Progress, warn: Callable[[str], None]
    ) -> None:
        self._client = api.client
        self._project = project
        self._path = f"/sampan/{self.KIND}s/{quote(project)}"
        self._progress = progress
        self._reporter = StepReporter(progress, f"{self.KIND.capitalize()} {project}")
        self._warn = warn
        self.last_number = 0
        self.running: RunningChangeViewJson | None = None

    def refresh_head(self) -> bool:
        """Update `last_number` and `running`, and return True.

        Returns False if the engine doesn't store changes, or responds with 403 or 404.
        """
        if not self._client.has_feature(self.FEATURE):
            return False
        try:
            head: ProjectHeadJson = self._client.get(f"{self._path}/changes")
        except EngineError as error:
            if error.status not in {FORBIDDEN, NOT_FOUND}:  # a proxy for Docker's routes
                raise
            return False
        self.last_number = head["Last"]
        self.running = head["Running"]
        return True

    @property
    def _discard_hint(self) -> str:
        """Return the end of a message that says how to end the running change, or ""."""
        return ""

    def await_idle(self, *, discarded: int = 0) -> None:
        """Wait until no change is running, reporting the running change and its owner.

        If it had to wait, finally reports "Planning again". The `discarded` change gets no hint.
        """
        reported = None
        while self.refresh_head() and (change := self.running):
            if reported != (change["Id"], change["Activity"]):
                reported = (change["Id"], change["Activity"])
                parts = [change["Command"], f"by {change['Owner']}", f"{change['Seconds']} s"]
                details = ", ".join(filter(None, [*parts, change["Activity"]]))
                hint = "" if change["Number"] == discarded else self._discard_hint
                self._reporter.working(f"Waiting for change {change['Number']} ({details}){hint}")
            time.sleep(POLL_INTERVAL_S)
        if reported:
            self._reporter.done("Ended" if discarded else "Planning again")

    def list_releases(self) -> list[ReleaseViewJson]:
        """Return the rows of the history, as ReleaseView objects."""
        return list(self._client.get(f"{self._path}/releases"))

    def cancel(self, change: str, *, for_rollback: bool = False) -> None:
        """Ask the engine to cancel the change; `for_rollback` says that a rollback follows."""
        query = [("rollback", "1")] if for_rollback else []
        self._client.post(f"{self._path}/changes/{change}/cancel", query)

    def discard(self, *, force: bool) -> DiscardResultJson:
        """End the running change at once; without `force`, only if that interrupts no migration."""
        result: DiscardResultJson = self._client.post(
            f"{self._path}/discard", [("force", "1")] if force else []
        )
        return result

    def finish(self, change: str, error: str = "") -> str:
        """Acknowledge the result; return a summary of the state after a failure, or "".

        Only the first line of `error` is sent, truncated to 1000 characters.
        """
        query = [("error", error.partition("\n")[0][:1000])]
        return str(self._client.post(f"{self._path}/changes/{change}/finish", query)["Summary"])

    def join(self, change: str) -> None:
        """Follow a running change to its end. Raises PlanOutdated if it has already finished."""
        self._follow(self._client.call("GET", f"{self._path}/changes/{change}"))

    def _post(self, route: str, request: Mapping[str, object]) -> Response:
        """Submit a change; cancel it if Ctrl-C interrupts the request."""
        try:
            return self._client.post_raw(f"{self._path}/{route}", body=request)
        except KeyboardInterrupt:
            self.cancel(str(request["Id"]))
            raise

    def _follow_or_cancel(self, response: Response, change: str) -> None:
        """Follow a change with a temporary SIGINT handler that cancels it.

        A second Ctrl-C interrupts immediately. If the change fails after Ctrl-C, prints its error
        as warnings and raises KeyboardInterrupt.
        """

        def cancel() -> None:
            with suppress(SampanError):
                self.cancel(change)
            self._reporter.warning(
                "Cancelling",
                f"after the current step; press Ctrl+C again to leave now{self._discard_hint}",
            )

        canceller = Thread(target=cancel)  # the interrupted code may hold the display's lock

        def interrupt(*_signal: object) -> None:
            signal.signal(signal.SIGINT, signal.default_int_handler)
            canceller.start()

        previous = signal.signal(signal.SIGINT, interrupt)
        try:
            self._follow(response)
        except EngineError as error:
            if canceller.ident is None:
                raise
            for line in error.detail.splitlines():
                self._warn(line)
            raise KeyboardInterrupt from error
        finally:
            signal.signal(signal.SIGINT, previous)

    def _follow(self, response: Response) -> None:
        """Report a change's events until its result, as `_read_result`; close the response."""
        with closing(response):
            self._read_result(self._client.iter_objects(response))

    def _read_result(self, events: Iterator[Json]) -> None:
        """Report progress events and warnings until the result arrives.

        Raises PlanOutdated, EngineError for a failed change, or Unavailable if the stream ends
        early.
        """
        with suppress(ConnectFailed):
            for event in events:
                match event.get("Result"):
                    case "outdated":
                        raise PlanOutdated(self._project)
                    case "failed":
                        raise EngineError(event["Status"], event["Message"])
                    case None if event["Subject"]:
                        phase = StepPhase(event["Phase"])
                        self._progress.report(
                            StepEvent(event["Subject"], event["Text"], phase, event["Detail"])
                        )
                    case None:
                        self._warn(event["Text"])
                    case _:
                        return
        raise Unavailable(
            f"the connection to the engine was lost during the change of {self._project}",
            hint=self.LOST_HINT,
        )


class ProjectChanges(BaseChanges):
    """The changes of one project."""

    KIND = "project"
    FEATURE = PROJECT_CHANGES
    LOST_HINT = (
        "the engine finishes the change, also after a restart; "
        "`sampan compose history` shows the result"
    )

    @property
    def _discard_hint(self) -> str:
        if not self._client.has_feature(CHANGE_CONTROL):
            return ""
        return f"; to end the change at once: {format_discard_command(self._project)}"

    def preview_rollback(self, request: RollbackRequestJson) -> RollbackPreviewJson:
        """Return the RollbackPreview for a RollbackRequest, without changing anything."""
        preview: RollbackPreviewJson = self._client.post(
            f"{self._path}/rollback/preview", body=request
        )
        return preview

    # --- the engine performs the steps ------------------------------------------------------------

    def deploy(self, request: DeployRequestJson, *, is_attached: bool = False) -> None:
        """Run a deploy. Raises PlanOutdated before any change, and EngineError for a failure.

        An attached `up` handles Ctrl-C itself, by stopping the project.
        """
        response = self._post("changes", request)
        if is_attached:
            self._follow(response)
        else:
            self._follow_or_cancel(response, request["Id"])

    def roll_back(self, request: RollbackRequestJson) -> None:
        """Run a rollback and report progress; Ctrl-C cancels it. Raises as `deploy` does."""
        self._follow_or_cancel(self._post("rollback", request), request["Id"])

    # --- the client performs the steps ------------------------------------------------------------

    @contextmanager
    def hold_lock(self, request: DeployRequestJson) -> Iterator[None]:
        """Hold the project's change lock during the block, and report the result to the engine.

        Raises PlanOutdated. After a SampanError in the block, prints the engine's summary as a
        warning.
        """
        request = {**request, "Driver": "client"}
        with closing(self._post("changes", request)) as response:
            events = self._client.iter_objects(response)
            self._read_result(events)
            try:
                with self._interrupting_if_discarded(request["Id"]):
                    yield
            except SampanError as error:
                with suppress(SampanError):
                    if summary := self.finish(request["Id"], error.message):
                        self._warn(summary)
                raise
            self.finish(request["Id"])

    @contextmanager
    def _interrupting_if_discarded(self, change: str) -> Iterator[None]:
        """Interrupt the block as Ctrl-C does if `rollback --now` ends the change."""
        finished = Event()

        def watch() -> None:
            if finished.wait(WATCH_DELAY_S) or not self._client.has_feature(CHANGE_CONTROL):
                return
            with (
                suppress(SampanError, OSError),
                closing(self._client.call("GET", f"{self._path}/changes/{change}")) as response,
            ):
                has_ended = any("Result" in event for event in self._client.iter_objects(response))
                if has_ended and not finished.is_set():
                    self._warn("another command has ended this change")
                    os.kill(os.getpid(), signal.SIGINT)

        Thread(target=watch, daemon=True).start()
        try:
            yield
        finally:
            finished.set()

    @contextmanager
    def record(self, request: DeployRequestJson) -> Iterator[None]:
        """Add the block to the history afterwards.

        It replaces nothing, so it needs no lock. A SampanError is recorded with its message, and
        any other exception as an interruption; both propagate. A failure to record is ignored.
        """
        request = {**request, "Driver": "none", "Error": "the user interrupted it"}
        try:
            yield
            request["Error"] = ""
        except SampanError as error:
            request["Error"] = error.message
            raise
        finally:
            with suppress(SampanError):  # a history error must not fail the command
                self._client.post(f"{self._path}/changes", body=request)
