"""Service labels that enable features beyond Docker's (pure).

Docker clients drop unknown spec fields but preserve labels, so labels survive `docker service
update` and work in any stack file. `check_labels` rejects invalid values. Invalid values on already
stored services are ignored.
"""

from collections.abc import Mapping
from contextlib import suppress
from functools import lru_cache
from posixpath import normpath

from msgspec.structs import replace

from sampan.errors import InvalidArgument
from sampan.lib.cron import CronSchedule, parse_schedule
from sampan.lib.go.goduration import parse_duration_ns
from sampan.lib.text.lazy_regex import compile_lazily
from sampan.lib.units import NANOS
from sampan.swarm.domains.labels import check_domain_labels
from sampan.swarm.orchestrator.policies import get_replicas, list_networks
from sampan.swarm.orchestrator.scaling import Scaling
from sampan.wire.extensions import labels as table
from sampan.wire.extensions.features import EGRESS_ALLOWLISTS, SERVICE_DOMAINS
from sampan.wire.extensions.labels import read_labels
from sampan.wire.extensions.service_domains import list_service_routes
from sampan.wire.services import PortConfig, ReplicatedMode, ServiceSpec, TaskSpec

SCHEDULE = "org.sampan.schedule"
TIMEZONE = "org.sampan.schedule.timezone"
OVERLAP = "org.sampan.schedule.overlap"
REBALANCE = "org.sampan.rebalance"
KEEP_SOURCE = "org.sampan.keep-source"
PROXY_PROTOCOL = {1: "org.sampan.proxy-protocol.v1", 2: "org.sampan.proxy-protocol.v2"}
SCALE_MIN = "org.sampan.scale.min"
SCALE_MAX = "org.sampan.scale.max"
SCALE_CPU = "org.sampan.scale.cpu"
SCALE_COOLDOWN = "org.sampan.scale.calm"
SCALE_REQUESTS = "org.sampan.scale.requests"
DEFAULT_COOLDOWN_NS = 300 * NANOS
OVERLAP_SKIP = "skip"
OVERLAP_WAIT = "wait"
OVERLAP_REPLACE = "replace"
SERVICE_LABEL_KEYS = frozenset(
    key for key, label in table.KNOWN_LABELS.items() if label.object_types == (table.SERVICE,)
)
LABEL_PREFIXES = ("org.sampan.scale", "org.sampan.proxy", KEEP_SOURCE, SCHEDULE, REBALANCE)
_PROC_PATH = compile_lazily(r"/+proc(/(\d+|self)(/task.*)?)?")


def get_schedule_text(spec: ServiceSpec) -> tuple[str, str]:
    """Return the schedule and its time zone as written; "" for a service without one."""
    labels = read_labels(spec.Labels)
    text = labels.get(SCHEDULE, "")
    return (text, labels.get(TIMEZONE, "")) if text else ("", "")


def find_schedule(spec: ServiceSpec) -> CronSchedule | None:
    """Return the parsed schedule, or None if it is missing or invalid."""
    text, zone = get_schedule_text(spec)
    with suppress(InvalidArgument):
        return _parse_schedule_cached(text, zone) if text else None
    return None


_parse_schedule_cached = lru_cache(maxsize=1000)(parse_schedule)


def get_overlap(spec: ServiceSpec) -> str:
    """Return the policy for overlapping job runs: skip (the default), wait or replace."""
    return read_labels(spec.Labels).get(OVERLAP) or OVERLAP_SKIP


def get_rebalance_ns(spec: ServiceSpec) -> int:
    """Return the minimum interval between automatic task moves; 0 if disabled or invalid."""
    with suppress(InvalidArgument):
        return _parse_rebalance_ns(spec)
    return 0


def _parse_rebalance_ns(spec: ServiceSpec) -> int:
    """Return the rebalance label's interval, or 0 without the label. Raises InvalidArgument."""
    text = read_labels(spec.Labels).get(REBALANCE, "")
    return _parse_label_duration_ns(REBALANCE, text) if text else 0


def find_scaling(spec: ServiceSpec) -> Scaling | None:
    """Return the autoscaling settings; None if the service has no valid ones."""
    with suppress(InvalidArgument):
        return _parse_scaling(spec)
    return None


def _parse_scaling(spec: ServiceSpec) -> Scaling | None:
    """Parse the autoscaling labels, or return None if there are none.

    The minimum defaults to 1 and the cooldown to 5 minutes. Raises InvalidArgument if the maximum
    or both targets are missing, a value is out of range, the service is not replicated, or a
    requests target is combined with the host network.
    """
    labels = read_labels(spec.Labels)
    if not labels.keys() & {SCALE_MIN, SCALE_MAX, SCALE_CPU, SCALE_REQUESTS, SCALE_COOLDOWN}:
        return None
    if not labels.get(SCALE_MAX) or not (labels.get(SCALE_CPU) or labels.get(SCALE_REQUESTS)):
        raise InvalidArgument(
            f"to autoscale, a service needs {SCALE_MAX} and {SCALE_CPU} or {SCALE_REQUESTS}"
        )
    if spec.Mode.Replicated is None:
        raise InvalidArgument("only replicated services can autoscale")
    min_replicas = _parse_number(SCALE_MIN, labels.get(SCALE_MIN) or "1")
    max_replicas = _parse_number(SCALE_MAX, labels[SCALE_MAX])
    if not 1 <= min_replicas <= max_replicas:
        raise InvalidArgument(f"{SCALE_MIN} must be at least 1 and not above {SCALE_MAX}")
    cpu = (
        _parse_number(SCALE_CPU, labels[SCALE_CPU].removesuffix("%"))
        if labels.get(SCALE_CPU)
        else 0
    )
    if labels.get(SCALE_CPU) and not 1 <= cpu <= 10000:
        raise InvalidArgument(f"{SCALE_CPU} must be between 1% and 10000%")
    requests = (
        _parse_number(SCALE_REQUESTS, labels[SCALE_REQUESTS]) if labels.get(SCALE_REQUESTS) else 0
    )
    if labels.get(SCALE_REQUESTS) and not requests:
        raise InvalidArgument(f"{SCALE_REQUESTS} must be at least 1")
    if requests and any(network.Target == "host" for network in list_networks(spec)):
        raise InvalidArgument(
            f"{SCALE_REQUESTS}: connections in the host network can't be counted per task"
        )
    cooldown_ns = (
        _parse_label_duration_ns(SCALE_COOLDOWN, labels[SCALE_COOLDOWN])
        if labels.get(SCALE_COOLDOWN)
        else DEFAULT_COOLDOWN_NS
    )
    limits = spec.TaskTemplate.Resources.Limits if spec.TaskTemplate.Resources else None
    return Scaling(
        min_replicas, max_replicas, cpu, cooldown_ns, requests, bool(limits and limits.NanoCPUs)
    )


def _parse_number(key: str, text: str) -> int:
    """Parse up to nine decimal digits. Raises InvalidArgument naming the label `key`."""
    if not text.isascii() or not text.isdecimal() or len(text) > 9:
        raise InvalidArgument(f"{key}: {text!r} isn't a number")
    return int(text)


def with_replicas(spec: ServiceSpec, count: int) -> ServiceSpec:
    """Return a copy of the spec with `count` replicas."""
    return replace(spec, Mode=replace(spec.Mode, Replicated=ReplicatedMode(Replicas=count)))


def keep_scaled_replicas(new: ServiceSpec, old: ServiceSpec | None) -> ServiceSpec:
    """Return `new`, with its replica count clamped to the bounds if it autoscales.

    If `old` autoscales too, its count is used. `old` is None for a new service.
    """
    scaling = find_scaling(new)
    if scaling is None:
        return new
    return with_replicas(
        new, scaling.clamp(get_replicas(old if old and find_scaling(old) else new))
    )


def preserves_source_ip(spec: ServiceSpec, port: PortConfig) -> bool:
    """Return whether tasks see the client's own address at this port of the routing mesh."""
    with suppress(InvalidArgument):
        return (port.TargetPort, port.Protocol or "tcp") in _list_label_ports(spec, KEEP_SOURCE)
    return False


def get_proxy_protocol(spec: ServiceSpec, port: PortConfig) -> int:
    """Return the version of the PROXY protocol for this port of the routing mesh; 0 for none."""
    if port.Protocol in {"", "tcp"}:
        for version, label in PROXY_PROTOCOL.items():
            with suppress(InvalidArgument):
                if (port.TargetPort, "tcp") in _list_label_ports(spec, label):
                    return version
    return 0


def _list_label_ports(spec: ServiceSpec, label: str) -> frozenset[tuple[int, str]]:
    """Return the target ports that a label lists, like "80, 53/udp". Raises InvalidArgument."""
    text = read_labels(spec.Labels).get(label, "")
    return _parse_ports(label, text) if text else frozenset()


def _check_ports(spec: ServiceSpec) -> None:
    """Raise InvalidArgument for bad ports in the keep-source and PROXY protocol labels.

    A port must be well-formed, appear in only one of the labels, and be TCP for the PROXY protocol.
    """
    seen = _list_label_ports(spec, KEEP_SOURCE)
    for label in PROXY_PROTOCOL.values():
        label_ports = _list_label_ports(spec, label)
        if any(protocol != "tcp" for _, protocol in label_ports):
            raise InvalidArgument(f"{label}: the PROXY protocol requires TCP")
        for number, _ in sorted(label_ports & seen):
            raise InvalidArgument(
                f"{label}: port {number} already gets client addresses by another method"
            )
        seen |= label_ports


@lru_cache(maxsize=1000)
def _parse_ports(label: str, text: str) -> frozenset[tuple[int, str]]:
    """Parse a label's list like `80,53/udp` into (port, protocol) pairs. Raises InvalidArgument."""
    ports = set()
    for part in text.split(","):
        number, _, protocol = part.strip().partition("/")
        if not number.isascii() or not number.isdecimal() or protocol not in {"", "tcp", "udp"}:
            raise InvalidArgument(f"{label} takes target ports like 80 or 53/udp, not {part!r}")
        ports.add((int(number), protocol or "tcp"))
    return frozenset(ports)


def check_labels(spec: ServiceSpec) -> None:
    """Raise InvalidArgument if one of these labels is malformed or doesn't fit the service.

    Also rejects unknown labels that start with one of LABEL_PREFIXES, and misspelled labels that
    restrict access.
    """
    labels = read_labels(spec.Labels)
    list_label_warnings(spec)  # raises for a misspelled label that restricts access
    for key in labels:
        if key.startswith(LABEL_PREFIXES) and key not in SERVICE_LABEL_KEYS:
            raise InvalidArgument(
                f"unknown label {key}: valid labels are {', '.join(sorted(SERVICE_LABEL_KEYS))}"
            )
    text, zone = get_schedule_text(spec)
    if text:
        _parse_schedule_cached(text, zone)
        if spec.Mode.ReplicatedJob is None and spec.Mode.GlobalJob is None:
            raise InvalidArgument("a schedule requires mode replicated-job or global-job")
    elif TIMEZONE in labels or OVERLAP in labels:
        raise InvalidArgument(f"a time zone or an overlap policy requires {SCHEDULE}")
    if get_overlap(spec) not in {OVERLAP_SKIP, OVERLAP_WAIT, OVERLAP_REPLACE}:
        raise InvalidArgument(
            f"{OVERLAP} must be {OVERLAP_SKIP}, {OVERLAP_WAIT} or {OVERLAP_REPLACE}"
        )
    _check_ports(spec)
    check_domain_labels(spec)
    _parse_scaling(spec)
    if _parse_rebalance_ns(spec) and spec.Mode.Replicated is None:
        raise InvalidArgument("only replicated services can be rebalanced")


def list_required_features(
    task: TaskSpec, service_labels: Mapping[str, str] | None
) -> dict[str, str]:
    """Return the engine features that a task needs, each with the label that needs it."""
    labels = read_labels(task.ContainerSpec.Labels if task.ContainerSpec else None)
    features = {EGRESS_ALLOWLISTS: table.EGRESS} if table.EGRESS in labels else {}
    if list_service_routes(service_labels):
        features[SERVICE_DOMAINS] = table.DOMAIN
    elif read_labels(service_labels).get(table.ATOMIC) == "true":
        features[SERVICE_DOMAINS] = table.ATOMIC
    return features


def check_socket_bypasses(spec: ServiceSpec, previous: ServiceSpec | None = None) -> None:
    """Raise InvalidArgument for a socket restriction bypass that `previous` does not have."""
    existing = _list_socket_bypasses(previous) if previous else []
    for bypass in _list_socket_bypasses(spec):
        if bypass not in existing:
            raise InvalidArgument(bypass)


def _list_socket_bypasses(spec: ServiceSpec) -> list[str]:
    """Describe the ways in which the spec bypasses a socket restriction.

    These are a misspelled or misplaced socket label, and a /proc mount in a restricted container.
    Only names are checked, because the mount sources are on other nodes.
    """
    container = spec.TaskTemplate.ContainerSpec
    if container is None:
        return []
    keys = [
        *table.list_misspelled_socket_keys(spec.Labels),
        *table.list_misspelled_socket_keys(container.Labels),
    ]
    bypasses = [f'label "{key}" restricts nothing: write {table.SOCKET}=LEVEL' for key in keys]
    sources = [normpath(mount.Source) for mount in container.Mounts or ()]
    if table.SOCKET in read_labels(container.Labels) and any(map(_PROC_PATH.fullmatch, sources)):
        bypasses.append(f"label {table.SOCKET} can't restrict a container that mounts /proc")
    if table.SOCKET not in read_labels(container.Labels) and "sock" in " ".join(sources):
        labels = {**(spec.Labels or {}), **(container.Labels or {})}
        if misplaced := table.find_misplaced_access_label(table.SOCKET, labels, container.Env):
            bypasses.append(f"label {table.SOCKET} restricts nothing inside {misplaced}")
    return bypasses


def list_label_warnings(spec: ServiceSpec) -> list[str]:
    """Return a warning for each `org.sampan.` label that is unknown or misplaced.

    Raises InvalidArgument for a misspelled label that restricts access.
    """
    container = spec.TaskTemplate.ContainerSpec
    container_labels = (container.Labels if container else None) or {}
    service_labels = spec.Labels or {}
    warnings = table.check_labels(service_labels, table.SERVICE)
    warnings += table.check_labels(
        {
            key: value
            for key, value in container_labels.items()
            if key not in SERVICE_LABEL_KEYS or key not in service_labels
        },
        table.TASK,
    )
    return [f"service {spec.Name}: {text}" for text in warnings]


def _parse_label_duration_ns(key: str, text: str) -> int:
    """Parse a positive duration. Raises InvalidArgument naming the label `key`."""
    try:
        duration_ns = parse_duration_ns(text)
    except ValueError as error:
        raise InvalidArgument(f"{key}: {text!r} isn't a duration like 30s or 5m") from error
    if duration_ns <= 0:
        raise InvalidArgument(f"{key}: the duration must be greater than 0")
    return duration_ns
