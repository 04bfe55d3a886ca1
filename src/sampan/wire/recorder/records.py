"""Responses of the recorder's routes, a Sampan extension.

Times are Unix seconds. A *subject* is the entity that a history describes: `project/service`, a
swarm service, a container name, or a phrase such as `job nightly` or `the backup`.
"""

from msgspec import Struct

from sampan.wire.codec import Wire
from sampan.wire.recorder.formatting import format_diagnosis


class Diagnosis(Wire, frozen=True, kw_only=True):
    """The cause of a failure and its fix. `Rule` is a name from engine/diagnosis/rules.py."""

    Rule: str
    Cause: str
    Fix: str
    IsLikely: bool = False  # the evidence includes the container's own error message

    @property
    def text(self) -> str:
        """Return the diagnosis as two lines, "Cause: ..." (or "Likely cause") and "Fix: ..."."""
        return format_diagnosis(self.Cause, self.Fix, is_likely=self.IsLikely)

    @property
    def hint(self) -> str:
        """Return "CAUSE; FIX" as an error's hint, prefixed with "likely cause: " if uncertain."""
        return f"{'likely cause: ' if self.IsLikely else ''}{self.Cause}; {self.Fix}"


class EvidenceNote(Wire, frozen=True):
    """An observation that is true, but is not proven to be a cause. `Text` has no final period."""

    Kind: str
    Text: str
    Quote: str = ""  # the part of `Text` that may come from an argument or the environment

    def drop_quote(self) -> "EvidenceNote":
        text = self.Text.replace(self.Quote, "a name") if self.Quote else self.Text
        return EvidenceNote(self.Kind, text)


class CommandPart(Wire, frozen=True):
    """A container's entrypoint, command or health check, and where it was set. Never stored."""

    Origin: str
    Args: list[str]


class RecordedFact(Wire, frozen=True, kw_only=True):
    """A recorded event, displayed as `Subject` `What` at `Time` `Detail` (formatting.py).

    A problem is represented by its latest failure, with the time of the first in `Since`. `Text` is
    the sentence in the engine's time zone. A nonzero `Log` identifies the run's saved log tail.
    """

    Subject: str
    Kind: str  # recorder/facts.py
    Time: float
    # The verb phrase of the sentence, such as "was killed".
    What: str
    Detail: str = ""
    Quote: str = ""  # the part of `Detail` that a container has written
    Container: str = ""
    ContainerId: str = ""
    Former: str = ""  # the subject before a `rename`
    Command: str = ""  # a suggested command
    Since: float = 0.0
    Problem: "RecordedFact | None" = None  # the problem that an `over` fact resolves
    Ending: str = ""  # recovered, stopped, finished, removed, succeeded or dismissed
    Log: int = 0
    Text: str = ""
    Diagnosis: "Diagnosis | None" = None  # computed when the failure happened
    IsAutoRemoved: bool = False  # the container was run with `--rm`
    Notes: tuple[EvidenceNote, ...] = ()  # observed when the failure happened


class Advice(Wire, frozen=True):
    """A recommendation that is not a problem, with a suggested command."""

    Text: str
    Command: str = ""


class DiskView(Wire, frozen=True):
    """A file system that containers may write to. Its problems are filed under `Subject`."""

    Subject: str
    Path: str
    Free: int
    Size: int


class MachineView(Wire, frozen=True, kw_only=True):
    """`Load` is the last minute's load average. The data root's disk comes first."""

    Cores: int
    Load: float
    MemoryAvailable: int
    MemorySize: int
    Booted: float
    Disks: list[DiskView]


class EngineStatus(Wire, frozen=True, kw_only=True):
    """The engine's status.

    `Recent` has the last day's updates, reboots and resolved problems. `LastBackup` is 0 if there
    is no backup.
    """

    Problems: list[RecordedFact]
    Advice: list[Advice]
    Recent: list[RecordedFact]
    Running: int
    Stopped: int
    DiskFree: int
    DiskSize: int
    LastBackup: float
    NotBackedUp: list[str]
    IsBackupKnown: bool = True  # False: `LastBackup` has yet to be read from the repository
    Machine: MachineView | None = None


class RequestTotals(Wire, frozen=True):
    """A domain's request totals for the period described by `Span`; `Errors` counts 5xx."""

    Domain: str
    Span: str
    Count: int
    Errors: int
    MeanMs: float


class SubjectTimeline(Wire, frozen=True, kw_only=True):
    """A subject's history: the main event, its context, and all events, newest last."""

    Subject: str
    Headline: RecordedFact | None = None
    IsOpen: bool = False  # the headline is an open problem
    Over: RecordedFact | None = None  # the resolution of the headline's problem
    Related: list[RecordedFact] = []  # other subjects' open problems that concern it
    IsGuess: bool = False  # the requested name matched only approximately
    Requests: list[RequestTotals] = []
    Context: str = ""
    # The subject's current state, as text.
    Now: str = ""
    Facts: list[RecordedFact] = []
    Lines: list[str] = []
    Diagnosis: "Diagnosis | None" = None
    Advice: "list[Advice]" = []  # quoted, because the field shadows the class
    Notes: list[EvidenceNote] = []
    Invocation: list[CommandPart] = []  # of a container that has exited or failed


class RunLine(Wire, frozen=True):
    """A saved log line of a run; `Time` is in RFC 3339 format."""

    Time: str
    Stream: str
    Text: str


class ServiceLogLine(Struct, frozen=True):
    """A line of `logs --all`. The `Stream` "warning" reports a log that cannot be read."""

    Container: str
    Time: str
    Stream: str
    Text: str


class LoadPoint(Struct, frozen=True, array_like=True, gc=False):
    """Means and peaks from `Time` on, summed over replicas: percent of a core, bytes, bytes/s."""

    Time: int
    Cpu: float
    CpuPeak: float
    Memory: int
    MemoryPeak: int
    MemoryLimit: int  # 0: none
    Received: int
    Sent: int


class RequestPoint(Struct, frozen=True, array_like=True, gc=False):
    """The request count, 5xx count and mean duration for the interval starting at `Time`."""

    Time: int
    Count: int
    Errors: int
    MeanMs: float


class RequestSeries(Wire, frozen=True):
    """A domain's request time series; intervals without requests are omitted."""

    Domain: str
    Points: list[RequestPoint]


class LoadSeries(Wire, frozen=True):
    """A subject's load and current containers; intervals in which nothing ran are omitted."""

    Subject: str
    Containers: list[str]
    Points: list[LoadPoint]
    Requests: list[RequestSeries] = []  # this and `Deploys`: only if requested by name
    Deploys: list[float] = []


class LoadReport(Wire, frozen=True):
    """Points lie `Step` seconds apart, the first at `Since`."""

    Since: int
    Until: int
    Step: int
    Series: list[LoadSeries]


class ReceiverRequest(Wire, frozen=True):
    URL: str = ""
    Heartbeat: bool = False


class ReceiverView(Wire, frozen=True):
    """A receiver of alerts. `Address` has no secrets; `Error` is from the last attempt."""

    Id: str
    Kind: str  # webhook, apprise, heartbeat, backup (the backups' webhook), or a known service
    Address: str
    # The number of undelivered messages.
    Waiting: int
    Error: str
    Refusal: str = ""  # why the last undelivered message was rejected
    Warning: str = ""  # only for a receiver that has just been added
