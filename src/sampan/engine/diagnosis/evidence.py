"""The typed evidence that the rules evaluate. Pure.

A value that could not be read is None or empty, and no rule draws a conclusion from it.
"""

from collections.abc import Collection, Mapping, Sequence

from msgspec import Struct

from sampan.engine.containers.record import HEALTH_STARTING, HEALTH_UNHEALTHY, Container, MountPoint
from sampan.engine.containers.symptoms import Symptom, SymptomKind
from sampan.engine.diagnosis.environment import HostReference
from sampan.linux.net.tcp_counters import TcpCounters

STARTUP_GRACE_S = 10.0  # how long a container may run without listening on any port


class CommandFile(Struct, frozen=True, kw_only=True):
    """The file that the container's command names."""

    name: str  # as the command spells it
    path: str = ""  # in the container; "" if there is no such file
    is_executable: bool = False
    mount: MountPoint | None = None  # the mount that supplies or hides the file
    hidden_path: str = ""  # where the image has the file, if `mount` hides it
    interpreter: str = ""  # the program that a `#!` line names, with any carriage return
    is_interpreter_missing: bool = False
    missing_loader: str = ""  # the ELF interpreter, if the container does not have it
    is_foreign: bool = False  # the program, or its interpreter, is for another architecture


class UnwritableMount(Struct, frozen=True):
    """An empty read-write mount that belongs to root, with the user who cannot write to it."""

    mount: MountPoint
    uid: int
    gid: int


class FileEvidence(Struct, frozen=True, kw_only=True):
    command: CommandFile | None = None
    health_command: CommandFile | None = None  # only if the last check failed
    has_shell: bool | None = None
    hiding_mounts: Sequence[MountPoint] = ()  # empty, at a path where the image has files
    hidden_names: Mapping[MountPoint, list[str]] = {}  # the image's entries that a mount is missing
    created_mounts: Sequence[MountPoint] = ()  # the engine created the source, which is still empty
    unwritable_mounts: Sequence[UnwritableMount] = ()


class ListeningPorts(Struct, frozen=True):
    """The TCP ports on which a network namespace listens, and its reachable UDP ports."""

    reachable: frozenset[int] = frozenset()
    loopback_only: frozenset[int] = frozenset()
    udp: frozenset[int] = frozenset()


class PortHolder(Struct, frozen=True):
    """The container that holds the host port which a failed start requested."""

    name: str
    port: int


class ChangedCredential(Struct, frozen=True):
    """A database's environment variable that changed after its volume was initialized."""

    service: str
    variable: str
    volume: str


class PeerEvidence(Struct, frozen=True, kw_only=True):
    """A container that the diagnosed container depends on, links to, names or has looked up."""

    name: str  # the host name by which to reach it
    container: Container
    condition: str = ""  # the `depends_on` condition
    variable: str = ""  # the environment variable that names it
    is_resolvable: bool = True
    is_starting: bool = False
    is_looked_up: bool = False
    listening: ListeningPorts | None = None


class ContainerEvidence(Struct, frozen=True, kw_only=True):
    container: Container
    symptom: Symptom
    uptime_s: float = 0.0
    files: FileEvidence = FileEvidence()
    unrunnable_platform: str = ""  # the image's platform, if this machine cannot run it
    published: Mapping[int, int] = {}  # TCP host ports by container port; 0 for any host port
    listening: ListeningPorts | None = None
    port_holder: PortHolder | None = None
    local_references: Sequence[HostReference] = ()  # to a database in the container itself
    peers: Sequence[PeerEvidence] = ()
    changed_credentials: Sequence[ChangedCredential] = ()
    ignores_stop_signal: bool = False
    references: Sequence[HostReference] = ()
    resolved_names: Sequence[str] = ()
    unresolved_names: Sequence[str] = ()
    resolvable_names: Collection[str] = ()
    counters: TcpCounters | None = None
    host_listening: ListeningPorts | None = None
    left_behind: Sequence[str] = ()  # programs that were killed when the main process exited
    dropped_operator: str = ""  # where Compose cut the command
    final_message: str = ""  # the last log message before the application's own error exit

    @property
    def is_running(self) -> bool:
        return self.symptom.kind in {SymptomKind.NONE, SymptomKind.NOT_READY}

    @property
    def failed_connections(self) -> int:
        """The failed outgoing connections. The kernel also counts aborted incoming ones."""
        return min(self.counters.failed, self.counters.attempted) if self.counters else 0

    @property
    def is_serving(self) -> bool:
        """Return whether a published TCP or UDP port has a reachable listener."""
        listening = self.listening or ListeningPorts()
        udp = {port.container_port for port in self.container.ports if port.proto == "udp"}
        return bool(listening.reachable & self.published.keys() or listening.udp & udp)

    @property
    def serves_no_port(self) -> bool:
        """Return whether the container has had time to start, and serves no published port.

        False if it publishes none, its listeners are unknown, or its health is `starting`.
        """
        if self.listening is None or not self.published or self.is_serving:
            return False
        health = self.container.state.health
        is_starting = health is not None and health.status == HEALTH_STARTING
        return self.uptime_s >= STARTUP_GRACE_S and not is_starting

    @property
    def has_failed(self) -> bool:
        """Return whether the container has failed.

        A running container has if it is unhealthy or, without a health check, `serves_no_port`.
        """
        if self.symptom.kind is not SymptomKind.NONE:
            return self.symptom.kind is not SymptomKind.FINISHED
        health = self.container.state.health
        return health.status == HEALTH_UNHEALTHY if health else self.serves_no_port


class Explanation(Struct, frozen=True):
    """The result of a rule: clauses without final periods. Without a `fix`, it is only a note."""

    cause: str
    fix: str = ""
