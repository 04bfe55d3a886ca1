"""The records of definitions. Backups and histories store them: every new field needs a default.

A definition refers to containers and networks by name, since ids don't survive a restore.
"""

from sampan.rpc.jobs import JobSpec
from sampan.wire import codec
from sampan.wire.codec import Wire
from sampan.wire.containers import CreateRequest
from sampan.wire.networks import NetworkCreate
from sampan.wire.projects.replacement import InjectedFile
from sampan.wire.volumes import VolumeCreate

RegistryAuths = dict[str, dict[str, str]]  # `auths` of a client's config.json
UpdateDocuments = dict[str, dict[str, str]]


class ResolvedMount(Wire, frozen=True, kw_only=True):
    """A container's effective mount. `Source` is a host path, `Name` a volume name."""

    Type: str = ""
    Source: str = ""
    Name: str = ""
    Destination: str = ""
    RW: bool = True
    Subpath: str = ""
    ImageId: str = ""


class ContainerDefinition(Wire, frozen=True, kw_only=True):
    """A container. `Request` has the user's settings and labels, not those of its image.

    `ImageId` overrides the request's image, whose name the container still shows. `Hostname` is the
    hostname that the engine generated; some databases name their files after it. `Mounts` provides
    the names of the anonymous volumes.
    """

    Id: str = ""
    Name: str
    ImageId: str = ""
    Hostname: str = ""
    Request: CreateRequest
    Mounts: list[ResolvedMount] = []
    Files: list[InjectedFile] = []
    Running: bool = False
    Paused: bool = False
    StartedNs: int = 0


class JobDefinition(Wire, frozen=True, kw_only=True):
    Name: str
    Spec: JobSpec
    Paused: bool = False

    @property
    def request(self) -> CreateRequest:
        """The request for the container of each run."""
        return codec.decode(self.Spec.container_spec, CreateRequest)


class EngineDefinitions(Wire, frozen=True, kw_only=True):
    """The objects of an engine, or some of them, without images and data.

    `Updates` has what automatic updates store, by kind and key: bans, cooldowns, and the webhook.
    """

    Volumes: list[VolumeCreate] = []
    Networks: list[NetworkCreate] = []
    Containers: list[ContainerDefinition] = []
    Jobs: list[JobDefinition] = []
    Logins: RegistryAuths = {}
    Updates: UpdateDocuments = {}
