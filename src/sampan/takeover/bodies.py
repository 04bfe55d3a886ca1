"""Convert definitions into Engine API requests, which Docker and Sampan both accept. Pure."""

from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from sampan.engine.definitions.inspected import InspectedContainer, define_container
from sampan.engine.definitions.model import ContainerDefinition
from sampan.engine.definitions.order import sort_for_start
from sampan.oci.image_config import ImageRunConfig
from sampan.wire import codec
from sampan.wire.containers import CreateRequest, EndpointSettings, NetworkingRequest

Json = dict[str, Any]  # an API object, passed on unchanged

_PREDEFINED_NETWORKS = frozenset({"default", "bridge", "host", "none", "nat", ""})


def get_container_name(inspect: Json) -> str:
    """Return the container's name from its `inspect` response, without the leading slash."""
    return str(inspect["Name"]).removeprefix("/")


def define_for_ordering(containers: Sequence[Json]) -> list[ContainerDefinition]:
    """Return definitions that suffice to order the containers; they ignore the image's config."""
    names = {container["Id"]: get_container_name(container) for container in containers}
    inspected = (codec.convert(container, InspectedContainer) for container in containers)
    return [define_container(container, ImageRunConfig(), names) for container in inspected]


def sort_to_start(containers: Sequence[Json]) -> list[Json]:
    """Return the `inspect` responses in start order, dependencies first."""
    by_id = {container["Id"]: container for container in containers}
    return [by_id[container.Id] for container in sort_for_start(define_for_ordering(containers))]


def render_container(
    definition: ContainerDefinition, image: str
) -> tuple[CreateRequest, dict[str, EndpointSettings]]:
    """Return the request for a container, and the networks to connect afterwards.

    Older engines accept only one network at creation. Anonymous volumes are named, or the container
    would get new ones. The host name is retained. `image` is the image's name on the new engine.
    """
    request = definition.Request
    host = definition.Request.HostConfig
    volumes = {mount.Destination: mount for mount in definition.Mounts if mount.Type == "volume"}
    binds = [text for text in host.Binds or () if ":" in text or text not in volumes]
    mounts = [
        replace(mount, Source=volumes[mount.Target].Name)
        if mount.Target in volumes and not mount.Source
        else mount
        for mount in host.Mounts or ()
    ]
    destinations = {text.split(":")[:2][-1] for text in binds} | {mount.Target for mount in mounts}
    binds += [
        f"{mount.Name}:{destination}{'' if mount.RW else ':ro'}"
        for destination, mount in volumes.items()
        if destination not in destinations
    ]
    mode = host.NetworkMode
    to_connect = dict(request.NetworkingConfig.EndpointsConfig or {})
    initial = {mode: to_connect.pop(mode)} if mode in to_connect else {}
    return replace(
        request,
        Image=image,
        Hostname=request.Hostname or definition.Hostname,
        HostConfig=replace(host, Binds=binds or None, Mounts=mounts or None),
        NetworkingConfig=NetworkingRequest(EndpointsConfig=initial),
    ), {
        name: endpoint
        for name, endpoint in to_connect.items()
        if not {name, mode} <= _PREDEFINED_NETWORKS
    }
