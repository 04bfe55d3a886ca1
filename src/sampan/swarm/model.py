"""The objects of a swarm. Each is immutable, stored whole, and replaced by a newer version.

    cluster  1        the swarm itself: settings, CA, tokens
    node     n        a machine; `spec` is desired, `description` and `status` are observed
    service  n        what shall run; `endpoint`, `update_status` and `job` are derived
    task     n        one run of a service's container on one node; never runs twice
    network  n        swarm-scoped networks
    secret, config    payloads for tasks
    volume   n        the location of a volume that moves with its task
    restriction  n    an access control of a domain, which outlasts its service
    release  n        a deploy or rollback of an atomic stack

Ids are 25 base-36 characters. `version` is the store's revision of the last write: a write must
name the version that was read. Times are nanoseconds since 1970, durations nanoseconds. The specs
are the client's documents (sampan.wire.services, .swarm), kept as given. Networks and addresses are
strings ("10.0.1.0/24", "10.0.1.5/24"). One writer for each field: see states.py for tasks;
`Node.status` and `.description` are the dispatcher's, `Service.endpoint` and addresses the
allocator's, `Service.update_status` the updater's.
"""

import secrets
from typing import ClassVar, Self

import msgspec

from sampan.swarm.releases.record import ReleaseStatus, ReleaseTarget
from sampan.swarm.states import NodeState, TaskState
from sampan.wire.networks import IPAMView
from sampan.wire.services import GenericResource, PortConfig, ResourceAmounts, ServiceSpec, TaskSpec
from sampan.wire.swarm import ConfigSpec, NodeSpec, SecretSpec, SwarmSpec

ALPHABET = "0123456789abcdefghijklmnopqrstuvwxyz"
ID_LENGTH = 25
DEFAULT_POOLS = ("10.0.0.0/8",)
# prefix lengths of new networks
DEFAULT_PREFIX_LENGTH = 20
DOCKER_PREFIX_LENGTH = 24


def encode_base36(number: int, width: int) -> str:
    """Return `number` in base 36, padded with zeros on the left."""
    digits = []
    while number:
        number, digit = divmod(number, 36)
        digits.append(ALPHABET[digit])
    return "".join(reversed(digits)).rjust(width, "0")


def generate_id() -> str:
    """Return 25 base-36 characters from 128 random bits."""
    return encode_base36(secrets.randbits(128), ID_LENGTH)


class Object(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The base of all stored objects. The store sets the versions (0 before that) and the times.

    `first_version` gives the order of creation, which timestamps don't if a clock was adjusted.
    """

    KIND: ClassVar[str]

    id: str
    version: int = 0
    first_version: int = 0
    created_ns: int = 0
    updated_ns: int = 0

    @property
    def unique_name(self) -> str | None:
        """Return the name that no other object of this kind may have."""
        return None


class Cluster(Object, frozen=True, kw_only=True, omit_defaults=True):
    """The swarm itself. `ca_key` is empty with an external CA, `unlock_key` without autolock."""

    KIND = "cluster"

    spec: SwarmSpec
    worker_token_secret: str = ""
    manager_token_secret: str = ""
    ca_certificate: str = ""
    ca_key: str = ""
    next_ca_certificate: str = ""  # set during a root rotation
    next_ca_key: str = ""
    next_ca_cross: str = ""  # the next root, cross-signed by the current root
    unlock_key: str = ""
    address_pools: tuple[str, ...] = DEFAULT_POOLS
    subnet_size: int = DOCKER_PREFIX_LENGTH
    data_path_port: int = 4789

    @property
    def unique_name(self) -> str | None:
        """Return the spec's name, or "default"."""
        return self.spec.Name or "default"

    @property
    def prefix_length(self) -> int:
        """Return the prefix length of new networks.

        Docker's client always sends its own default, which is often too small, so that value
        applies only with custom pools.
        """
        is_custom = self.subnet_size != DOCKER_PREFIX_LENGTH or self.address_pools != DEFAULT_POOLS
        return self.subnet_size if is_custom else DEFAULT_PREFIX_LENGTH


class NodePlugin(msgspec.Struct, frozen=True, kw_only=True):
    type: str
    name: str


class NodeDescription(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A node's description of itself, sent with each session."""

    hostname: str = ""
    os: str = ""
    architecture: str = ""  # as the kernel says: x86_64, aarch64
    resources: ResourceAmounts = ResourceAmounts()
    engine_version: str = ""
    engine_labels: dict[str, str] = {}
    plugins: tuple[NodePlugin, ...] = ()
    encryption_key: str = ""  # public, for encrypted networks; "" if unsupported
    features: tuple[str, ...] = ()  # wire/extensions/features.py; none before 0.4.0


class NodeTls(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The issuer of the certificate that a node was last seen with, as the API shows it."""

    trust_root: str = ""
    issuer_subject: str = ""  # base64 of the DER name
    issuer_public_key: str = ""


class NodeStatus(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    state: NodeState = NodeState.UNKNOWN
    message: str = ""
    addr: str = ""
    since_ns: int = 0


class Manager(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A manager's store membership. Leadership and reachability are queried, not stored."""

    addr: str  # host:port of its API for nodes
    member_id: str = ""  # etcd's, hexadecimal
    peer_url: str = ""


class TaskAttachment(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A task's or node's network attachment. Addresses include the prefix length."""

    network_id: str
    addresses: tuple[str, ...] = ()
    aliases: tuple[str, ...] = ()
    driver_opts: dict[str, str] = {}


class Node(Object, frozen=True, kw_only=True, omit_defaults=True):
    """A machine.

    `role` is its certificate's role, and `spec.Role` the desired role. `spec_version` is the store
    revision before a client last changed `spec`.
    """

    KIND = "node"

    spec: NodeSpec
    spec_version: int = 0
    role: str = "worker"
    description: NodeDescription = NodeDescription()
    status: NodeStatus = NodeStatus()
    tls: NodeTls = NodeTls()
    manager: Manager | None = None
    data_path_addr: str = ""  # VXLAN tunnel endpoint
    attachments: tuple[TaskAttachment, ...] = ()  # its gateway in overlays that need one (ingress)
    exchange_addr: str = ""  # host:port where a worker serves volumes and images to other nodes
    offers: tuple[tuple[str, str], ...] = ()  # outgoing transfers: (volume, target node)

    @property
    def unique_name(self) -> str | None:
        return self.spec.Name or None


class VirtualIP(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    network_id: str
    addr: str = ""  # "10.0.1.2/24"; empty until allocated
    addr6: str = ""  # where the network has IPv6


class ServiceEndpoint(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The published ports and virtual IPs allocated to a service."""

    mode: str = "vip"
    ports: tuple[PortConfig, ...] = ()
    virtual_ips: tuple[VirtualIP, ...] = ()


class BaselineRequest(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Asks a task's node to probe the task. `domain` and `check` are the next version's labels."""

    id: int
    domain: str = ""
    check: str = ""


class TaskBaseline(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The ports and sites of a service's previous version (orchestrator/baseline.py)."""

    request_id: int = 0
    ports: tuple[int, ...] = ()
    sites: tuple[str, ...] | None = ()  # answered below 500; None if that is unknown
    successful_sites: tuple[str, ...] = ()  # answered with 2xx
    is_start_first: bool = False


class UpdateStatus(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The progress of an update.

    `state` is updating, paused, completed, rollback_started, rollback_paused or rollback_completed.
    """

    state: str
    started_ns: int = 0
    completed_ns: int = 0
    message: str = ""
    baseline: TaskBaseline | None = None  # until the update completes


class JobStatus(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The runs of a job; `last_execution_ns` is 0 if it never ran.

    With a schedule, `considered_ns` is the time up to which the schedule was checked, and
    `skipped_ns` the last run that was skipped because of an overlap.
    """

    iteration: int = 0
    last_execution_ns: int = 0
    considered_ns: int = 0
    skipped_ns: int = 0


class ScalingStatus(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The last autoscaling change and its reason.

    `low_since_ns` is the time since which fewer replicas would have been enough, and `peak` the
    most that were needed since then.
    """

    changed_ns: int = 0
    low_since_ns: int = 0
    peak: int = 0
    before: int = 0
    after: int = 0
    reason: str = ""


class Service(Object, frozen=True, kw_only=True, omit_defaults=True):
    """A service. `spec_version` grows only when `spec` changes; tasks remember theirs.

    The registry credentials (X-Registry-Auth as sent) go with the specs; clients never see them.
    """

    KIND = "service"

    spec: ServiceSpec
    spec_version: int = 0
    previous_spec: ServiceSpec | None = None
    previous_spec_version: int = 0
    registry_auth: str = ""
    previous_registry_auth: str = ""
    endpoint: ServiceEndpoint | None = None
    update_status: UpdateStatus | None = None
    job: JobStatus | None = None
    scaling: ScalingStatus = ScalingStatus()

    def with_spec(self, spec: ServiceSpec) -> Self:
        """Return the service with a new spec and no update status; keep the old for rollback."""
        return msgspec.structs.replace(
            self,
            spec=spec,
            spec_version=self.version,
            previous_spec=self.spec,
            previous_spec_version=self.spec_version,
            previous_registry_auth=self.registry_auth,
            update_status=None,
        )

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
    """A task's observed state; `ports` are its host-mode ports.

    `cpu` (percent) and `requests` (connections per second) are measured for metered tasks.
    """

    state: TaskState = TaskState.NEW
    timestamp_ns: int = 0
    message: str = ""
    err: str = ""
    container: ContainerStatus | None = None
    ports: tuple[PortConfig, ...] = ()
    cpu: int | None = None
    requests: int | None = None
    domain_port: int = 0  # the container's port for a domain that names no port
    baseline: TaskBaseline | None = None  # the answer to `Task.baseline_request`


class Task(Object, frozen=True, kw_only=True, omit_defaults=True):
    """One run of a container.

    `slot` is 0 in global services. `is_relocating` requests a start-first replacement on another
    node. `metered` enables load measurement.
    """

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
    networks: tuple[TaskAttachment, ...] = ()
    endpoint: ServiceEndpoint | None = None
    job_iteration: int | None = None
    generic_resources: tuple[GenericResource, ...] = ()
    is_relocating: bool = msgspec.field(name="moves", default=False)
    metered: bool = False
    baseline: TaskBaseline | None = None  # only for a task of an unfinished update
    baseline_request: BaselineRequest | None = None
    is_last: bool = False  # no other task serves while this task drains

    @property
    def name(self) -> str:
        """Return `service.slot.id`, which is also the container's name.

        Without a slot, the node's id takes its place. A task without a service has just its id.
        """
        slot_or_node = str(self.api_slot) if self.api_slot else self.node_id
        return f"{self.service_name}.{slot_or_node}.{self.id}" if self.service_name else self.id

    @property
    def api_slot(self) -> int:
        """Return the slot as Docker's clients expect it: a job's slots count from 0."""
        is_job_slot = self.slot > 0 and self.job_iteration is not None
        return self.slot - 1 if is_job_slot else self.slot


class Network(Object, frozen=True, kw_only=True, omit_defaults=True):
    """A network of the swarm. `subnets` and `gateways` run in parallel; `vni` is its VXLAN id."""

    KIND = "network"

    name: str
    driver: str = "overlay"
    labels: dict[str, str] = {}
    options: dict[str, str] = {}
    ipam: IPAMView | None = None  # as requested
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


class ContentRevision(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """An earlier revision of a secret's or config's content; `data` is base64."""

    number: int
    data: str
    since_ns: int = 0


class File(Object, frozen=True, kw_only=True, omit_defaults=True):
    """The base of secrets and configs.

    `revision` numbers the content in `spec.Data`, which is current since `since_ns`.
    `previous_revisions` is ordered newest first. Tasks get `signal` after a content update.
    """

    revision: int = msgspec.field(name="edition", default=1)
    since_ns: int = 0
    previous_revisions: tuple[ContentRevision, ...] = msgspec.field(name="earlier", default=())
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
    """A complete copy of a volume, made at `taken_ns`.

    `task_id` is the task that it was made for, or "" for a copy by `volume send`, which is
    retained.
    """

    copy_id: str = msgspec.field(name="mark")
    taken_ns: int
    task_id: str = ""


class Volume(Object, frozen=True, kw_only=True, omit_defaults=True):
    """The location of a volume that moves with its task.

    `node_id` has the newest content, received as the copy `copy_id` ("" if created
    there). `task_id` claimed the volume last. `copies` is keyed by node id. `abandoned_nodes` lists
    nodes whose content `move=force` abandoned.
    """

    KIND = "volume"

    name: str
    node_id: str
    copy_id: str = msgspec.field(name="mark", default="")
    task_id: str = ""
    copies: dict[str, VolumeCopy] = {}
    abandoned_nodes: tuple[str, ...] = msgspec.field(name="given_up", default=())

    @property
    def unique_name(self) -> str | None:
        return self.name


class DomainRestriction(Object, frozen=True, kw_only=True, omit_defaults=True):
    """The `login` of a domain's path, or the `config` of a domain (domains/restrictions.py)."""

    KIND = "restriction"

    name: str
    service: str
    stack: str = ""
    path: str = ""
    login: str | None = None
    config: str = ""


class Release(Object, frozen=True, kw_only=True, omit_defaults=True):
    """An entry of an atomic stack's history. Its unique name admits one change at a time."""

    KIND = "release"

    stack: str
    number: int
    target: ReleaseTarget
    status: ReleaseStatus

    @property
    def unique_name(self) -> str | None:
        return f"{self.stack}/{self.number}"


KINDS = (Cluster, Node, Service, Task, Network, Secret, Config, Volume, Release, DomainRestriction)
