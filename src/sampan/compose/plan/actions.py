"""The actions of a plan: one for each change, with its reason.

    image      pull, build
    network    create, recreate          volume   create, recreate
    container  create, recreate, start, stop, remove, rename, keep
               replace (a rolling update by the engine), restart (after one),
               suspend, resume (stop and start an unselected container whose network is replaced)

`after` names actions that must have finished first. `keep` changes nothing; it exists so that a
plan lists every container.
"""

from collections.abc import Iterable
from enum import StrEnum

from sampan.compose.plan.observe import ObservedContainer
from sampan.lib.records import LightRecord


class ActionKind(StrEnum):
    PULL = "pull"
    BUILD = "build"
    CREATE = "create"
    RECREATE = "recreate"
    REPLACE = "replace"
    RESTART = "restart"
    START = "start"
    SUSPEND = "suspend"
    RESUME = "resume"
    STOP = "stop"
    REMOVE = "remove"
    RENAME = "rename"
    KEEP = "keep"


class Subject(StrEnum):
    IMAGE = "image"
    NETWORK = "network"
    VOLUME = "volume"
    CONTAINER = "container"


class PlanAction(LightRecord, frozen=True, kw_only=True):
    """One change. `name` is the object's name on the engine, `key` its key in the files.

    `container` is the existing one that is changed or replaced. An `optional` action may fail, such
    as the pull of an image that can be built instead.
    """

    kind: ActionKind
    subject: Subject
    name: str
    reason: str
    key: str = ""
    number: int = 0
    container: ObservedContainer | None = None
    optional: bool = False
    after: frozenset[str] = frozenset()

    @property
    def id(self) -> str:
        return f"{self.kind} {self.subject} {self.name}"

    def __str__(self) -> str:
        """Return the action's line in a dry run."""
        return f"{self.kind:<8} {self.subject:<9} {self.name}: {self.reason}"


class ProjectPlan(LightRecord, frozen=True, kw_only=True):
    """Actions in an order in which they could run sequentially, and the retained orphans."""

    actions: tuple[PlanAction, ...] = ()
    orphans: tuple[ObservedContainer, ...] = ()
    warnings: tuple[str, ...] = ()
    preview: tuple[str, ...] = ()  # lines for a dry run, about downtime and reverted data
    is_run_by_engine: bool = False

    @property
    def has_rolling_updates(self) -> bool:
        return any(action.kind is ActionKind.REPLACE for action in self.actions)

    @property
    def changes(self) -> tuple[PlanAction, ...]:
        return tuple(action for action in self.actions if action.kind is not ActionKind.KEEP)


def collect_ids(actions: Iterable[PlanAction]) -> frozenset[str]:
    return frozenset(action.id for action in actions)


STARTING_ACTIONS = frozenset({ActionKind.START, ActionKind.REPLACE, ActionKind.RESTART})


def find_outdated_ids(plan: ProjectPlan) -> frozenset[str]:
    """Return the ids of the containers that the plan recreates or removes."""
    return frozenset(
        action.container.id
        for action in plan.actions
        if action.container is not None and action.kind in {ActionKind.RECREATE, ActionKind.REMOVE}
    )
