"""The two parts of a stored `Release`: its target, written once, and its status.

A service of a change moves through these phases. Each move that changes the service is written in
one transaction with the service:

    (untouched) --> installing --> ready
         |              +--> failed                    a new service, or a job
         |              +--> reverting --> reverted    an update that failed or was discarded
         +--> removed
"""

from enum import StrEnum

from msgspec import Struct

from sampan.deploys.model import CancelMode
from sampan.wire.projects.replacement import ChangeState
from sampan.wire.projects.stacks import PlannedService, StackService

DEPLOY = "deploy"
EXTERNAL = "external"  # the command of an entry that records what other clients have deployed


class ReleaseTarget(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The state that a change must reach. Keys are service names without the stack's prefix."""

    command: str
    services: dict[str, StackService]  # all services afterwards, with IDs in their references
    change_id: str = ""
    owner: str = ""
    planned: dict[str, PlannedService] = {}
    previous: dict[str, StackService] = {}  # the planned services as they were before
    early_removals: tuple[str, ...] = ()  # removed services that have a port or volume of another
    files: tuple[str, ...] = ()  # the names of the stack's content-named secrets and configs
    returns_to: int = 0  # the release that a rollback restores
    is_automatic: bool = False


class ServicePhase(StrEnum):
    INSTALLING = "installing"
    READY = "ready"
    FAILED = "failed"
    REVERTING = "reverting"
    REVERTED = "reverted"
    REMOVED = "removed"


class ServiceProgress(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """`revision` is the store's revision before the change last wrote the service."""

    phase: ServicePhase
    revision: int = 0
    error: str = ""


class ReleaseStatus(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The progress and the result of a change. Any manager may set `cancel`."""

    state: ChangeState
    runner: str = ""  # a fencing token: only the leader that stored it may continue
    done: frozenset[str] = frozenset()  # step IDs
    failures: dict[str, str] = {}  # by step ID
    services: dict[str, ServiceProgress] = {}
    cancel: CancelMode = CancelMode.NONE
    cancel_reason: str = ""
    one_way: str = ""  # why it was not rolled back automatically
    is_delivered: bool = False  # a client has received the result of this rollback
    volume_nodes: dict[str, str] = {}  # by volume, the ID of the node to which it was last pinned
