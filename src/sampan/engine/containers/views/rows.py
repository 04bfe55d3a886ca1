"""Convert container records to rows of `docker ps`. Pure."""

from typing import NamedTuple

from sampan.engine.containers.create import ports
from sampan.engine.containers.record import Container
from sampan.engine.containers.views import parts as views
from sampan.lib.units import NANOS
from sampan.wire.container_views import (
    ContainerSummary,
    HealthSummary,
    Port,
    SummaryHostConfig,
    SummaryNetworks,
)
from sampan.wire.images import OciDescriptor


class ContainerRow(NamedTuple):
    """The input of one row; equal rows look the same, so their rendering can be cached."""

    container: Container
    image: str
    names: list[str]
    status: str
    sizes: tuple[int, int] = (0, 0)
    manifest: OciDescriptor | None = None


def summarise_row(row: ContainerRow) -> ContainerSummary:
    """Return a row's API summary, with the container's ports, networks, mounts and health."""
    container = row.container
    return ContainerSummary(
        Id=container.id,
        Names=row.names,
        Image=row.image,
        ImageID=container.image_id,
        ImageManifestDescriptor=row.manifest,
        Command=views.format_command(container.argv),
        Created=container.created_ns // NANOS,
        Ports=_list_ports(container),
        SizeRw=row.sizes[0],
        SizeRootFs=row.sizes[1],
        Labels=dict(container.labels),
        State=container.state.status,
        Status=row.status,
        HostConfig=SummaryHostConfig(
            NetworkMode=container.host.NetworkMode, Annotations=container.host.Annotations
        ),
        NetworkSettings=SummaryNetworks(Networks=views.make_network_views(container)),
        Mounts=views.make_mount_views(container.mounts),
        Health=_summarise_health(container),
    )


def _summarise_health(container: Container) -> HealthSummary:
    """Return the health status and failing streak; the default summary unless running."""
    health = views.make_health_view(container.state.health) if container.state.running else None
    if health is None:
        return HealthSummary()
    return HealthSummary(Status=health.Status, FailingStreak=health.FailingStreak)


def _list_ports(container: Container) -> list[Port]:
    """Return the published ports, then the other exposed ones; none without a sandbox.

    A container in no network lists no exposed ports.
    """
    if not container.sandbox:
        return []
    bindings = container.ports
    published = {(port.container_port, port.proto) for port in bindings}
    port_rows = [
        Port(
            IP=port.host_ip,
            PrivatePort=port.container_port,
            PublicPort=port.host_port,
            Type=port.proto,
        )
        for port in bindings
    ]
    exposed = ports.list_exposed(container.config, container.host) if container.networks else []
    port_rows += [
        Port(PrivatePort=number, Type=proto)
        for number, proto in exposed
        if (number, proto) not in published
    ]
    return port_rows
