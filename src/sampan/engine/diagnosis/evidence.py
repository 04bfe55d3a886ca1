"""The typed evidence that the rules evaluate. Pure.

A value that could not be read is None or empty, and no rule draws a conclusion from it.
"""

from collections.abc import Mapping, Sequence

from msgspec import Struct

from sampan.engine.containers.record import HEALTH_STARTING, HEALTH_UNHEALTHY, Container, MountPoint
from sampan.engine.containers.symptoms import Symptom, SymptomKind
from sampan.engine.diagnosis.environment import HostReference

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
    is_foreign: bool = False  # the program, or its interpreter, is for another architecture


class UnwritableMount(Struct, frozen=True):
    """An empty read-write mount that belongs to root, with the user who cannot write to it."""

    mount: MountPoint
    uid: int
    gid: int


class FileEvidence(Struct, frozen=True, kw_only=True):
    command: CommandFile | None = None
    has_shell: bool | None = None
    hiding_mounts: Sequence[MountPoint] = ()  # empty, at a path where the image has files
    unwritable_mounts: Sequence[UnwritableMount] = ()


class ListeningPorts(Struct, frozen=True):
    """The TCP ports on which a network namespace listens."""

    reachable: frozenset[int] = frozenset()
    loopback_only: frozenset[int] = frozenset()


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
    """A container that the diagnosed container depends on, links to or names in its environment."""

    name: str  # the host name by which to reach it
    container: Container
    condition: str = ""  # the `depends_on` condition
    variable: str = ""  # the environment variable that names it
    is_resolvable: bool = True
    is_starting: bool = False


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

    @property
    def serves_no_port(self) -> bool:
        """Return whether the container has had time to start, and serves no published port.

        False if it publishes none, its listeners are unknown, or its health is `starting`.
        """
        if self.listening is None or not self.published:
            return False
        if self.listening.reachable & self.published.keys():
            return False
        health = self.container.state.health
        is_starting = health is not None and health.status == HEALTH_STARTING
        return self.uptime_s >= STARTUP_GRACE_S and not is_starting

    @property
    def has_failed(self) -> bool:
        """Return whether there is a failure that a likely cause may explain.

        That is any symptom but NONE; else being unhealthy or, without health, `serves_no_port`.
        """
        if self.symptom.kind is not SymptomKind.NONE:
            return True
        health = self.container.state.health
        return health.status == HEALTH_UNHEALTHY if health else self.serves_no_port


class Explanation(Struct, frozen=True):
    """The result of a rule: two clauses without final periods."""

    cause: str
    fix: str
