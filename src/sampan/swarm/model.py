"""The objects of a swarm. Each is immutable, stored whole, and replaced by a newer version.

    cluster  1        the swarm itself: settings, CA, tokens
    node     n        a machine; `spec` is asked for, `description` and `status` are observed
    service  n        what shall run; `endpoint`, `update_status` and `job` are derived
    task     n        one run of a service's container on one node; never runs twice
    network  n        swarm-scoped networks
    secret, config    payloads for tasks
    volume   n        where the content of a volume is that goes with its task

Ids are 25 base-36 characters. `version` is the store's revision of the last write: writing asks
for the version that was read. Times are nanoseconds since 1970, durations nanoseconds. The
specs are the client's documents (sampan.wire.services, .swarm), kept as given. Networks and
addresses are texts ("10.0.1.0/24", "10.0.1.5/24"). One writer for each field: see states.py for
tasks; `Node.status` and `.description` are the dispatcher's, `Service.endpoint` and addresses the
allocator's, `Service.update_status` the updater's.
"""

import secrets
from typing import ClassVar

import msgspec

from sampan.swarm.states import NodeState, TaskState
from sampan.wire.networks import IPAMView
from sampan.wire.services import (
    GenericResource,
    PortConfig,
    ResourceAmounts,
    ServiceSpec,
    TaskSpec,
)
from sampan.wire.swarm import ConfigSpec, NodeSpec, SecretSpec, SwarmSpec

ALPHABET = "0123456789abcdefghijklmnopqrstuvwxyz"
ID_LENGTH = 25
DEFAULT_POOLS = ("10.0.0.0/8",)
DEFAULT_SIZE, DOCKERS_SIZE = 20, 24  # prefix lengths of new networks


def base36(number: int, width: int) -> str:
    """`number` in base 36, padded with zeros on the left."""
    digits = []
    while number:
        number, digit = divmod(number, 36)
        digits.append(ALPHABET[digit])
    return "".join(reversed(digits)).rjust(width, "0")


def new_id() -> str:
    """25 base-36 characters from 128 random bits."""
    return base36(secrets.randbits(128), ID_LENGTH)


class Object(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What all have. `version` 0: not stored yet; the store sets it and the two times."""

    KIND: ClassVar[str]

    id: str
    version: int = 0
    created_ns: int = 0
    updated_ns: int = 0

    @property
    def unique_name(self) -> str | None:
        """The name that no other object of this kind may have."""
        return None


class Cluster(Object, frozen=True, kw_only=True, omit_defaults=True):
    """`ca_key` is empty where an external CA signs; `unlock_key` when managers aren't locked."""

    KIND = "cluster"

    spec: SwarmSpec
    worker_token_secret: str = ""
    manager_token_secret: str = ""
    ca_certificate: str = ""
    ca_key: str = ""
    next_ca_certificate: str = ""  # while a rotation of the root goes on
    next_ca_key: str = ""
    next_ca_cross: str = ""  # the next root's key, signed by the present one
    unlock_key: str = ""
    address_pools: tuple[str, ...] = DEFAULT_POOLS
    subnet_size: int = DOCKERS_SIZE
    data_path_port: int = 4789
    fips: bool = False

    @property
    def unique_name(self) -> str | None:
        return self.spec.Name or "default"

    @property
    def network_size(self) -> int:
        """The prefix length of new networks. Docker's client always asks for its own default, which
        is too small for many: it counts only in pools that somebody chose."""
        is_chosen = self.subnet_size != DOCKERS_SIZE or self.address_pools != DEFAULT_POOLS
        return self.subnet_size if is_chosen else DEFAULT_SIZE


class NodePlugin(msgspec.Struct, frozen=True, kw_only=True):
    type: str
    name: str


class NodeDescription(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What a node says of itself with each session."""

    hostname: str = ""
    os: str = ""
    architecture: str = ""  # as the kernel says: x86_64, aarch64
    resources: ResourceAmounts = ResourceAmounts()
    engine_version: str = ""
    engine_labels: dict[str, str] = {}
    plugins: tuple[NodePlugin, ...] = ()
    encryption_key: str = ""  # public, for encrypted networks; "": it can't be in any


class NodeTls(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The certificate that a node was last seen with: whose it is, as the API shows it."""

    trust_root: str = ""
    issuer_subject: str = ""  # base64 of the DER name
    issuer_public_key: str = ""


class NodeStatus(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    state: NodeState = NodeState.UNKNOWN
    message: str = ""
    addr: str = ""
    since_ns: int = 0


class Manager(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The node's part in the store. Leader and reachability are asked of the store when shown."""

    addr: str  # host:port of its API for nodes
    member_id: str = ""  # etcd's, hexadecimal
    peer_url: str = ""


class Attachment(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A task's (or a node's) place in a network; addresses have the subnet's prefix length."""

    network_id: str
    addresses: tuple[str, ...] = ()
    aliases: tuple[str, ...] = ()
    driver_opts: dict[str, str] = {}


class Node(Object, frozen=True, kw_only=True, omit_defaults=True):
    """`role` is what its certificate says; `spec.Role` is what is wanted. `spec_version` is the
    revision before a client changed `spec` last."""

    KIND = "node"

    spec: NodeSpec
    spec_version: int = 0
    role: str = "worker"
    description: NodeDescription = NodeDescription()
    status: NodeStatus = NodeStatus()
    tls: NodeTls = NodeTls()
    manager: Manager | None = None
    data_path_addr: str = ""  # tunnel end of overlay networks
    attachments: tuple[Attachment, ...] = ()  # its gateway in overlays that need one (ingress)
    exchange_addr: str = ""  # host:port where a worker gives volumes and images to other nodes
    offers: tuple[tuple[str, str], ...] = ()  # volumes that it has begun to send, and to which node

    @property
    def unique_name(self) -> str | None:
        return self.spec.Name or None


class VirtualIP(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    network_id: str
    addr: str = ""  # "10.0.1.2/24"; empty until allocated
    addr6: str = ""  # where the network has IPv6


class Endpoint(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What the allocator gave a service. `ports` have their published numbers filled in."""

    mode: str = "vip"
    ports: tuple[PortConfig, ...] = ()
    virtual_ips: tuple[VirtualIP, ...] = ()


class UpdateStatus(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """`state`: updating, paused, completed, rollback_started, rollback_paused,
    rollback_completed."""

    state: str
    started_ns: int = 0
    completed_ns: int = 0
    message: str = ""


class JobStatus(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Of a job with a schedule: up to which moment that was looked at, and the last time that was
    left out because the run before still went on. One that never ran has no `last_execution_ns`."""

    iteration: int = 0
    last_execution_ns: int = 0
    considered_ns: int = 0
    skipped_ns: int = 0


class ScalingStatus(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """When the number of replicas followed the load last, from which to which, and why; since when
    fewer would have done, and how many were needed at most in that time."""

    changed_ns: int = 0
    low_since_ns: int = 0
    peak: int = 0
    before: int = 0
    after: int = 0
    reason: str = ""


class Service(Object, frozen=True, kw_only=True, omit_defaults=True):
    """`spec_version` grows with each change of `spec` only; tasks remember which they are of.

    The registry credentials (X-Registry-Auth as sent) go with the specs; clients never see them.
    """

    KIND = "service"

    spec: ServiceSpec
    spec_version: int = 0
    previous_spec: ServiceSpec | None = None
    previous_spec_version: int = 0
    registry_auth: str = ""
    previous_registry_auth: str = ""
    endpoint: Endpoint | None = None
    update_status: UpdateStatus | None = None
    job: JobStatus | None = None
    scaling: ScalingStatus = ScalingStatus()

    @property
    def update_state(self) -> str:
        return self.update_status.state if self.update_status else ""

    @property
    def unique_name(self) -> str | None:
        return self.spec.Name


class ContainerStatus(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    container_id: str = ""
    pid: int = 0
    exit_code: int = 0


class TaskStatus(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """`ports`: the host-mode ports that the node has given. `cpu`: percent, and
    `requests`: connections a second, of metered tasks."""

    state: TaskState = TaskState.NEW
    timestamp_ns: int = 0
    message: str = ""
    err: str = ""
    container: ContainerStatus | None = None
    ports: tuple[PortConfig, ...] = ()
    cpu: int | None = None
    requests: int | None = None


class Task(Object, frozen=True, kw_only=True, omit_defaults=True):
    """`slot` is 0 for tasks of global services, whose place is their node. `moves`: it shall be
    replaced by one on another node, which starts first. `metered`: its load is asked for."""

    KIND = "task"

    spec: TaskSpec
    spec_version: int = 0
    service_id: str = ""
    service_name: str = ""
    service_labels: dict[str, str] = {}
    slot: int = 0
    node_id: str = ""
    status: TaskStatus = TaskStatus()
    desired_state: TaskState = TaskState.RUNNING
    networks: tuple[Attachment, ...] = ()
    endpoint: Endpoint | None = None
    job_iteration: int | None = None
    generic_resources: tuple[GenericResource, ...] = ()
    moves: bool = False
    metered: bool = False

    @property
    def name(self) -> str:
        """Also its container's name."""
        place = str(self.shown_slot) if self.shown_slot else self.node_id
        return f"{self.service_name}.{place}.{self.id}" if self.service_name else self.id

    @property
    def shown_slot(self) -> int:
        """As Docker counts: a job's slots from 0. Its clients wait for a task in each of these."""
        is_of_job = self.slot > 0 and self.job_iteration is not None
        return self.slot - 1 if is_of_job else self.slot


class Network(Object, frozen=True, kw_only=True, omit_defaults=True):
    """`subnets` and `gateways` run in parallel; `vni` is the overlay's VXLAN id."""

    KIND = "network"

    name: str
    driver: str = "overlay"
    labels: dict[str, str] = {}
    options: dict[str, str] = {}
    ipam: IPAMView | None = None  # as asked for
    internal: bool = False
    attachable: bool = False
    ingress: bool = False
    ipv6: bool = False
    vni: int = 0
    subnets: tuple[str, ...] = ()
    gateways: tuple[str, ...] = ()

    @property
    def unique_name(self) -> str | None:
        return self.name


class Edition(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What a secret or config held before; `data` as in its spec."""

    number: int
    data: str
    since_ns: int = 0


class File(Object, frozen=True, kw_only=True, omit_defaults=True):
    """What secrets and configs share. `spec.Data` is edition `edition`, since `since_ns`; those
    before it are in `earlier`, the newest first. `signal`: what tasks get once they have it."""

    edition: int = 1
    since_ns: int = 0
    earlier: tuple[Edition, ...] = ()
    signal: str = ""


class Secret(File, frozen=True, kw_only=True, omit_defaults=True):
    KIND = "secret"

    spec: SecretSpec

    @property
    def unique_name(self) -> str | None:
        return self.spec.Name


class Config(File, frozen=True, kw_only=True, omit_defaults=True):
    KIND = "config"

    spec: ConfigSpec

    @property
    def unique_name(self) -> str | None:
        return self.spec.Name


class VolumeCopy(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Whole, as of that time. `mark` tells it from others, `task_id` for which task it was made:
    "" for one that somebody asked for, which stays."""

    mark: str
    taken_ns: int
    task_id: str = ""


class Volume(Object, frozen=True, kw_only=True, omit_defaults=True):
    """Its newest content is on `node_id`, which got it as the copy `mark` ("": it began there).
    `task_id` was let at it last. `copies` are by node. On the nodes `given_up` there is content
    that somebody went on without (`move=force`)."""

    KIND = "volume"

    name: str
    node_id: str
    mark: str = ""
    task_id: str = ""
    copies: dict[str, VolumeCopy] = {}
    given_up: tuple[str, ...] = ()

    @property
    def unique_name(self) -> str | None:
        return self.name


KINDS: tuple[type[Object], ...] = (Cluster, Node, Service, Task, Network, Secret, Config, Volume)
