"""The parts of the engine's answers that the pages read, where `wire` has no record for them."""

from msgspec import Struct

from sampan.wire.swarm_views import SwarmStanding


class HostFacts(Struct, frozen=True):
    Name: str
    NCPU: int
    MemTotal: int
    Swarm: SwarmStanding


class EndedBackup(Struct, frozen=True):
    """A backup (`kind` "save") or a restore test ("test")."""

    kind: str
    result: str
    ended_ns: int
    reason: str


class DataAtRisk(Struct, frozen=True):
    name: str
    users: list[str]
    reason: str
    is_excluded: bool


class BackupFacts(Struct, frozen=True):
    has_repository: bool
    due_ns: int
    running: str
    last_good: EndedBackup | None
    runs: list[EndedBackup]
    unsaved: list[DataAtRisk]


class PlannedUpdate(Struct, frozen=True):
    Name: str
    Image: str
    Rule: str
    Next: str
    Status: str
