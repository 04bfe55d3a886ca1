"""The immutable container record and its stored form (versioned JSON).

A record changes only by pure functions (`transitions.py`) that the registry applies; the task,
waiters and attached clients are in `live.py`. `config` and `host` are the client's request,
completed with the image's config and the engine's defaults, because inspect must return them. The
status is derived from the state's fields (diagram in `runtime.state`), so it can't disagree with
them.
"""

import ipaddress
import sys
from collections.abc import Mapping
from functools import lru_cache
from pathlib import Path
from typing import Any

import msgspec
from msgspec import Struct, field
from msgspec.structs import replace

from sampan.engine.containers.kinds import (
    PROJECT_LABEL,
    ContainerKind,
    choose_kind,
    make_service_key,
)
from sampan.errors import Unsupported
from sampan.lib.ids import ContainerId
from sampan.lib.units import NANOS
from sampan.network.model import PublishedPort, SandboxEndpoint
from sampan.oci.digest import ChainId, Digest
from sampan.runtime.state import derive_state
from sampan.wire.containers import ContainerConfig, CreateRequest, EndpointSettings, HostSettings
from sampan.wire.extensions.labels import EGRESS, read_labels
from sampan.wire.projects.replacement import DataOutcome

RECORD_VERSION = 1
EGRESS_RECORD_VERSION = 2  # a release that ignores the allowlist must not start the container

HEALTH_NONE = "none"
HEALTH_STARTING = "starting"
HEALTH_HEALTHY = "healthy"
HEALTH_UNHEALTHY = "unhealthy"

# Roles in an update. The new container starts alongside the old one, after the old one stops, or
# not at all. The old container is then retired.
ROLE_START_FIRST = "beside"
ROLE_STOP_FIRST = "after"
ROLE_UNSTARTED = "unstarted"
ROLE_RETIRED = "retired"
ROLE_REVERTED = "undone"  # a failed new container: the data is reverted, and the old one may run


class HealthResult(Struct, frozen=True):
    """One probe; `exit_code` -1 means it timed out."""

    started_ns: int
    ended_ns: int
    exit_code: int
    output: str


class Health(Struct, frozen=True):
    """The results of this run's probes; `log` has the last five."""

    status: str = HEALTH_STARTING
    failing_streak: int = 0
    log: tuple[HealthResult, ...] = ()


class RunState(Struct, frozen=True):
    """The state of the current or last run. A timestamp of 0 means never."""

    pid: int = 0
    started_ns: int = 0
    finished_ns: int = 0
    exit_code: int = 0
    error: str = ""
    oom_killed: bool = False
    paused: bool = False
    restarting: bool = False
    removing: bool = False
    dead: bool = False
    manually_stopped: bool = False
    health: Health | None = None
    frozen: bool = False  # frozen for a copy; hidden from clients (claims/freeze.py)

    @property
    def running(self) -> bool:
        """Return whether the container has a process or awaits a restart; either blocks removal."""
        return self.pid > 0 or self.restarting

    @property
    def status(self) -> str:
        """The status as the Engine API reports it."""
        return derive_state(
            pid=self.pid,
            started_ns=self.started_ns,
            paused=self.paused,
            restarting=self.restarting,
            removing=self.removing,
            dead=self.dead,
        ).value


class MountPoint(Struct, frozen=True):
    """One resolved mount of `-v`, `--mount`, `--volumes-from` or an image's VOLUME.

    - `source` is a host path (empty for tmpfs), and `name` is a volume's name.
    - `mode` is what inspect shows; `options` are further mount options (tmpfs size and mode).
    - `copy_up`: an empty volume is populated with the image's content.
    - `create_source`: a missing host directory is created, as with `-v`.
    - `is_anonymous`: `rm -v` may remove the volume.
    - `recursive_read_only`: a read-only bind is also read-only for its submounts.
    - `image_id` and `chain_id` identify the files of an image mount.
    """

    type: str
    destination: str
    source: str = ""
    name: str = ""
    driver: str = ""
    mode: str = ""
    rw: bool = True
    propagation: str = ""
    subpath: str = ""
    copy_up: bool = False
    create_source: bool = False
    is_anonymous: bool = field(name="own", default=False)
    recursive: bool = True
    recursive_read_only: bool = field(name="read_only_below", default=True)
    options: tuple[str, ...] = ()
    image_id: str = ""
    chain_id: str = ""
    # The requested Docker socket path, if ours replaces it.
    requested_source: str = field(name="asked_source", default="")


class NetworkMembership(Struct, frozen=True):
    """A network attachment: the `requested` settings and, while running, the endpoint."""

    network_id: str
    requested: EndpointSettings = field(name="asked")
    endpoint: SandboxEndpoint | None = None


class ContainerLink(Struct, frozen=True):
    """A `--link`: the target container and its alias in the linking container."""

    container_id: ContainerId
    alias: str


class NetworkShare(Struct, frozen=True):
    """`--network container:`: the owner's names, by which its replacement is recognised.

    `reconnecting` means that the container must be restarted in the owner's current namespace.
    """

    owner_names: tuple[str, ...] = ()
    reconnecting: bool = False


class ReplacementState(Struct, frozen=True):
    """The state of the hidden container of an unfinished update (engine/updates).

    `other` is its counterpart, and `name` is the name that passes between the two. `until_ns` is
    the deadline for draining a retired container's connections. `is_cancelled` is set when a user
    stops the service.

    A new container also records the name of its `snapshot`, the old container's `listening_ports`
    (set once only the readiness check remains), and after a revert the `outcomes` for its data.
    `is_prepared` means that a pre-update hook has run on the data. `shared_ports` belong to other
    containers in the old container's network; the new container need not serve them.
    """

    role: str
    other: ContainerId
    name: str
    until_ns: int = 0
    snapshot: str = ""
    listening_ports: tuple[int, ...] | None = field(name="listened", default=None)
    is_cancelled: bool = field(name="called_off", default=False)
    # Other possible writers, by volume or bind mount. None: an earlier version did not track them.
    other_writers: dict[str, str] | None = None
    outcomes: tuple[DataOutcome, ...] | None = None  # None: an earlier version wrote a `report`
    report: str = ""
    is_prepared: bool = False
    shared_ports: tuple[int, ...] = ()
    # The sites whose HTTP probes the old container passed.
    healthy_sites: tuple[str, ...] = field(name="answered", default=())
    successful_sites: tuple[str, ...] = ()  # those of `healthy_sites` that must not get worse
    is_discarded: bool = False  # the owner has ended the update, and wants the old container back

    @property
    def is_start_first(self) -> bool:
        return self.role == ROLE_START_FIRST


class Container(Struct, frozen=True):
    id: ContainerId
    name: str  # without the leading slash of the API
    created_ns: int
    image_id: Digest
    chain_id: ChainId | None
    config: ContainerConfig
    host: HostSettings
    argv: tuple[str, ...]
    state: RunState = RunState()
    mounts: tuple[MountPoint, ...] = ()
    networks: Mapping[str, NetworkMembership] = field(default_factory=dict)
    ports: tuple[PublishedPort, ...] = ()
    links: tuple[ContainerLink, ...] = ()
    sandbox: str = ""
    log_path: str = ""
    driver: str = "overlay2"
    restart_count: int = 0
    # Names of the labels that the creator set; None in older records.
    explicit_label_names: tuple[str, ...] | None = field(name="asked_labels", default=None)
    # The creator's part of `config`, without labels.
    explicit_config: ContainerConfig | None = field(name="own_config", default=None)
    request: CreateRequest | None = None  # kept only for automatic updates, which repeat it
    # The owner of the network namespace, with `--network container:`.
    share: NetworkShare | None = None
    # Set only while an unfinished update hides the container.
    replacement: ReplacementState | None = field(name="succession", default=None)
    lineage: str = ""  # outside of projects: the history key inherited through updates
    is_socket_checked: bool = False  # False: predates the restricted socket checks, or is exempt
    mounted_files: tuple[str, ...] = ()  # the bind sources that were files at the last start
    version: int = RECORD_VERSION

    @property
    def image_name(self) -> str:
        """The image's name as the user gave it."""
        return self.config.Image

    @property
    def labels(self) -> Mapping[str, str]:
        return self.config.Labels or {}

    @property
    def control_labels(self) -> Mapping[str, str]:
        """The creator's labels with Sampan's keys normalized; only these control the engine."""
        return read_labels(self.explicit_labels)

    @property
    def explicit_labels(self) -> Mapping[str, str]:
        """The labels that the creator wrote, without the image's; all labels in older records."""
        if self.explicit_label_names is None:
            return self.labels
        return {name: self.labels[name] for name in self.explicit_label_names}

    @property
    def kind(self) -> ContainerKind:
        return choose_kind(
            self.explicit_labels,
            auto_remove=self.auto_remove,
            is_hidden=self.replacement is not None,
        )

    @property
    def display_name(self) -> str:
        """The user-visible name, even while an update hides the container."""
        return self.replacement.name if self.replacement else self.name

    @property
    def service(self) -> str:
        """The key that the container shares with its replicas and its replacements."""
        return make_service_key(self.explicit_labels, self.display_name)

    @property
    def project(self) -> str:
        """The name of the container's Compose project; "" if it has none."""
        return self.explicit_labels.get(PROJECT_LABEL, "")

    @property
    def history_key(self) -> str:
        """The key of its update history, which survives `rename`: project, lineage or `/ID`."""
        return self.project or self.lineage or f"/{self.id}"

    @property
    def replacement_state(self) -> ReplacementState:
        """The update state. The container must be the hidden container of an update."""
        assert self.replacement is not None
        return self.replacement

    @property
    def auto_remove(self) -> bool:
        return self.host.AutoRemove


def make_event_attributes(container: Container, **extra: str) -> dict[str, str]:
    """Return the attributes of a container's event: labels, image, name and `extra`."""
    return {**container.labels, "image": container.image_name, "name": container.name, **extra}


def encode(container: Container) -> bytes:
    """Return the record's stored form: JSON, with paths and IP addresses as strings."""
    if EGRESS in container.control_labels:
        container = replace(container, version=EGRESS_RECORD_VERSION)
    return msgspec.json.encode(container, enc_hook=str)


class _RecordHeader(Struct):
    version: int = RECORD_VERSION


def decode(body: bytes) -> Container:
    """Decode a stored record. Raises Unsupported if a newer version has written it."""
    version = msgspec.json.decode(body, type=_RecordHeader).version
    if version > EGRESS_RECORD_VERSION:
        raise Unsupported(
            f"a container's record was written by a newer version of Sampan (format {version})",
            hint="upgrade, or use another --data-root",
        )
    container = msgspec.json.decode(body, type=Container, dec_hook=_decode_hook)
    host = msgspec.structs.replace(
        container.host,
        MaskedPaths=_intern_paths(container.host.MaskedPaths),
        ReadonlyPaths=_intern_paths(container.host.ReadonlyPaths),
    )
    return replace(container, host=host, image_id=Digest(sys.intern(container.image_id)))


def _intern_paths(paths: list[str] | None) -> list[str] | None:
    """Return one shared list for equal paths, which are a quarter of each record's memory."""
    return paths and _get_cached_list(tuple(paths))


@lru_cache(64)
def _get_cached_list(paths: tuple[str, ...]) -> list[str]:
    """Return the paths as a cached list that all containers with these paths share."""
    return list(paths)


def _decode_hook(kind: type, value: Any) -> Any:
    """Decode a string to a path or an IP address; raise NotImplementedError for other types."""
    if issubclass(kind, Path | ipaddress.IPv4Address | ipaddress.IPv6Address):
        return kind(value)
    raise NotImplementedError(f"{kind} in a container document")


def get_run_duration_s(container: Container, *, now_ns: int) -> int:
    """Return the whole seconds of the last run, for the `execDuration` of `die`."""
    return max(0, now_ns - container.state.started_ns) // NANOS
