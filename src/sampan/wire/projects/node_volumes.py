"""The response of GET /sampan/swarm/volumes: the volumes on each node of a swarm."""

from msgspec import Struct


class NodeVolumes(Struct, frozen=True, kw_only=True):
    """A node's volume names. If the node didn't answer, `Error` says why, and they are unknown."""

    NodeID: str = ""
    Hostname: str = ""
    Volumes: list[str] = []
    Writers: dict[str, str] = {}  # by volume, a running container that is no task and can write
    Error: str = ""
