"""Configuration hashes, which detect changes to a service, network or volume.

The hashes equal Docker Compose's (label `com.docker.compose.config-hash`), so either tool can take
over the other's project without recreating anything. A hash is the SHA-256 of the record's compact
JSON, excluding fields that do not affect a running container.
"""

from sampan.compose.model.attributes import ModelRecord
from sampan.compose.model.encode import to_json
from sampan.compose.model.model import ComposeNetwork, ComposeService, ComposeVolume
from sampan.compose.model.render import render_record
from sampan.lib.records import replace

TYPE_CHECKING = False
if TYPE_CHECKING:
    from hashlib import sha256
else:
    try:
        from _sha256 import sha256  # without OpenSSL, which takes long to load
    except ImportError:
        from hashlib import sha256


def hash_service(service: ComposeService) -> str:
    """Return the hex SHA-256 of `render_hashed_service`, the service's config hash."""
    return hash_bytes(render_hashed_service(service).encode())


def render_hashed_service(service: ComposeService) -> str:
    """Render a service without its build, pull policy, replicas, dependencies and profiles."""
    deploy = replace(service.deploy, replicas=None) if service.deploy else None
    return _render(
        replace(
            service,
            build=None,
            pull_policy="",
            pull_refresh_after="",
            scale=None,
            deploy=deploy,
            depends_on={},
            profiles=(),
        )
    )


def hash_network(network: ComposeNetwork) -> str:
    """Hash a network without its IPAM options, which Docker Compose doesn't keep."""
    return _hash(replace(network, ipam=replace(network.ipam, options={})))


def hash_volume(volume: ComposeVolume) -> str:
    """Hash a volume; an unset driver counts as "local"."""
    return _hash(replace(volume, driver=volume.driver or "local"))


def _hash(record: ModelRecord) -> str:
    """Return the SHA-256 of the record's compact JSON form, in hex."""
    return hash_bytes(_render(record).encode())


def _render(record: ModelRecord) -> str:
    return to_json(render_record(record), compact=True)


def hash_bytes(content: bytes) -> str:
    """Return the SHA-256 of the bytes, in hex."""
    return sha256(content).hexdigest()
