"""Bodies of the routes that deploy and roll back an atomic stack (/sampan/stacks/NAME).

The routes mirror those of a project, and share their other bodies (deploys.py). Services are named
as in the Compose file, without the stack's prefix.
"""

from enum import StrEnum

from sampan.errors import Conflict
from sampan.wire.codec import Wire
from sampan.wire.projects.deploys import RunningChangeView, TargetDependency
from sampan.wire.services import ServiceSpec


class StackChanged(Conflict):
    """A plan is out of date: the client must wait for any running change, and plan again."""

    def __init__(self, stack: str) -> None:
        super().__init__(f"another command is changing the stack {stack}: try again afterwards")


class StackService(Wire, frozen=True, kw_only=True):
    """A service or scheduled job of a release. Releases store it, so new fields need defaults.

    In a request, `Spec` refers to networks, secrets and configs by name. A service is pinned by the
    constraint `node.id==ID`.
    """

    Name: str
    Spec: ServiceSpec
    ImageId: str = ""  # the image that the client has built on this manager
    RegistryAuth: str = ""  # as in X-Registry-Auth; "" keeps the service's credentials
    DependsOn: list[TargetDependency] = []
    IsMigration: bool = False  # a job that another service waits for


class StackDeployRequest(Wire, frozen=True, kw_only=True):
    """The client chooses `Id`. `Last` is the last change that its plan assumes.

    `Files` names the content-named secrets and configs. The leader removes each of them when the
    last release that uses it leaves the history.
    """

    Services: list[StackService]
    Id: str = ""
    Last: int = 0
    Prune: bool = False  # remove the stack's other services
    Files: list[str] = []


class StackRollbackRequest(Wire, frozen=True, kw_only=True):
    """`Cancelled` is the change that the client has cancelled in order to roll it back."""

    Id: str = ""
    Last: int = 0
    To: int | None = None
    Cancelled: int = 0


class StackFile(Wire, frozen=True, kw_only=True):
    """A secret or config that is to be named after its content. `Data` is base64."""

    Kind: str
    Prefix: str
    Data: str
    Templating: str = ""


class ServiceAction(StrEnum):
    CREATE = "create"
    UPDATE = "update"
    RUN = "run"  # create or update a job, and wait until it completes
    REMOVE = "remove"


class PlannedService(Wire, frozen=True, kw_only=True):
    """A change's effect on one service. Releases store it, so new fields need defaults."""

    Name: str
    Action: ServiceAction
    Differences: str = ""
    PreviousImage: str = ""
    StopsFirst: bool = False  # old tasks stop before their successors start


class StackPreview(Wire, frozen=True, kw_only=True):
    """The effects of a deploy or rollback. `Services` omits the unchanged services.

    Only a deploy has `Refusals`, and only a rollback has the fields after it. If `Undelivered` is
    set, that change has done this rollback, and no client has seen its result.
    """

    Last: int
    Services: list[PlannedService] = []
    Warnings: list[str] = []
    Refusals: list[str] = []
    Summary: str = ""
    Undelivered: str = ""
    Specs: dict[str, ServiceSpec] = {}  # the specs to which the changed services return


class StackView(Wire, frozen=True, kw_only=True):
    """An atomic stack. `Release` is its last release that worked, or 0."""

    Name: str
    Release: int
    Running: RunningChangeView | None = None
    Problem: str = ""  # "shop is between releases 3 and 4; ..."
    Fix: str = ""  # the command that ends the problem
    Modified: list[str] = []  # services that another client has changed
    VolumeNodes: dict[str, str] = {}  # by volume, the ID of the node to which it was last pinned
