"""The messages between a manager and the agent of a node.

    agent                                  manager
      | -- Hello ----------------------------> |   opens a session
      | <- Welcome, NodeUpdate, Assigned ...   |   the complete set first
      | <- Assigned (diffs), SubscribeLogs ... |   for as long as the session lasts
      | <- Barrier; acknowledgement ---------> |   confirms that all earlier messages were applied
      | -- heartbeats, reports, log lines ---> |   separate calls, with the session's id

A session is one ordered stream of messages to the agent. The networks, secrets and configs of an
`Assigned` are applied before its tasks. Messages are JSON objects tagged by `kind`. An agent that
reads an unknown kind ends the session.
"""

import msgspec

from sampan.swarm.model import Config, Node, NodeDescription, Secret, Task, TaskStatus
from sampan.swarm.networkstate import NodeNetworks
from sampan.wire.services import DriverConfig


class BaseManagerMessage(
    msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, tag_field="kind"
):
    """A message from the manager to the agent. Older versions rely on each class's `tag`."""


class Hello(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Opens a session.

    `revision` is the newest that the agent knows; an older replica must not assign it tasks.
    """

    description: NodeDescription
    revision: int = 0
    data_path_addr: str = ""
    barriers: bool = False  # the agent acknowledges barriers
    exchange_addr: str = ""  # where it serves other nodes while it is a worker


class Welcome(BaseManagerMessage, frozen=True, kw_only=True, tag="welcome"):
    """The first message of a session. `period_ns` is the time between two heartbeats."""

    session: str
    period_ns: int


class NodeUpdate(BaseManagerMessage, frozen=True, kw_only=True, tag="myself"):
    """The node as the store has it."""

    node: Node


class ManagerAddresses(BaseManagerMessage, frozen=True, kw_only=True, tag="managers"):
    """The addresses of all managers, as host:port."""

    addresses: tuple[str, ...]


class Assigned(BaseManagerMessage, frozen=True, kw_only=True, omit_defaults=True, tag="assigned"):
    """The tasks that the node must run, or the changes to them.

    With `complete`, the node must remove all tasks, secrets and configs that aren't listed.
    `networks` is None if unchanged. `credentials` has registry credentials (X-Registry-Auth) by
    service id. `log_driver` is the swarm's default for tasks.
    """

    revision: int
    complete: bool = False
    networks: NodeNetworks | None = None
    secrets: tuple[Secret, ...] = ()
    configs: tuple[Config, ...] = ()
    credentials: dict[str, str] = {}
    log_driver: DriverConfig | None = None
    tasks: tuple[Task, ...] = ()
    removed_tasks: tuple[str, ...] = ()
    removed_secrets: tuple[str, ...] = ()
    removed_configs: tuple[str, ...] = ()


class TaskLogOptions(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Selects log records. `tail` None means all; times are nanoseconds, 0 for no bound."""

    stdout: bool = True
    stderr: bool = True
    follow: bool = False
    tail: int | None = None
    since_ns: int = 0
    until_ns: int = 0


class SubscribeLogs(BaseManagerMessage, frozen=True, kw_only=True, tag="logswanted"):
    """Subscribes to the logs of some of this node's tasks."""

    subscription: str
    tasks: tuple[str, ...]
    options: TaskLogOptions


class UnsubscribeLogs(BaseManagerMessage, frozen=True, kw_only=True, tag="logsunwanted"):
    """Cancels a log subscription."""

    subscription: str


class Keepalive(BaseManagerMessage, frozen=True, kw_only=True, tag="alive"):
    """A keepalive."""


class Barrier(BaseManagerMessage, frozen=True, kw_only=True, tag="barrier"):
    """A marker that the agent acknowledges when it has applied all earlier messages."""

    number: int


class ManagerShutdown(BaseManagerMessage, frozen=True, kw_only=True, tag="goodbye"):
    """Tells the agent to reconnect to another manager."""


ManagerMessage = (
    Welcome
    | NodeUpdate
    | ManagerAddresses
    | Assigned
    | SubscribeLogs
    | UnsubscribeLogs
    | Keepalive
    | Barrier
    | ManagerShutdown
)


class TaskReport(msgspec.Struct, frozen=True, kw_only=True):
    """The new status of a task."""

    task_id: str
    status: TaskStatus


class TaskLogLine(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One record of a task's log. `data` ends with a newline unless the text was cut."""

    task_id: str
    stream: str
    time_ns: int
    data: bytes
    details: dict[str, str] = {}


class LogLines(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A batch of a subscription. `ended` marks the node's last; `errors` names unreadable logs."""

    subscription: str
    lines: tuple[TaskLogLine, ...] = ()
    errors: tuple[str, ...] = ()
    ended: bool = False


MESSAGE_DECODER: msgspec.json.Decoder[ManagerMessage] = msgspec.json.Decoder(ManagerMessage)
