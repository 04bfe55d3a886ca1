"""Hooks through which a feature takes part in creating, starting and stopping containers.

daemon/containers.py passes the features to the core, which depends on none of them. A feature
overrides the hooks that it needs:

    create    adapt_request -> admit
    start     claim -> (rootfs, volumes, networks with `list_port_requests`) -> acquire
    exit      release, also after a start that failed at any step
"""

from collections.abc import Sequence

from msgspec import Struct
from msgspec.structs import replace

from sampan.engine.containers.create.mounts import MountPlan
from sampan.engine.containers.create.ports import list_port_requests
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container, MountPoint
from sampan.network.model import PortRequest, PublishedPort, SandboxEndpoint
from sampan.wire.containers import CreateRequest


class RunEnvironment(Struct, frozen=True):
    """The mounts of a run that is about to start, and its endpoint for published ports."""

    mounts: tuple[MountPoint, ...]
    port_endpoint: SandboxEndpoint | None


class ContainerFeature(ContainerOperation):
    """The base of all features. A hook that raises rejects the creation or the start."""

    async def adapt_request(self, request: CreateRequest) -> tuple[CreateRequest, list[str]]:
        """Return the request, modified as the feature requires, and warnings."""
        return request, []

    async def admit(
        self,
        container: Container,
        plans: Sequence[MountPlan],
        warnings: list[str],
        *,
        is_restored: bool,
    ) -> tuple[Container, list[str]]:
        """Check a planned container; return its record, and the updated warnings.

        By default, return both unchanged.
        """
        return container, warnings

    async def check_template(self, request: CreateRequest) -> None:
        """Validate a request from which containers will be created later, such as a job's runs."""

    def claim(self, container: Container) -> None:
        """Reserve the resources that the container needs exclusively while it runs."""

    def list_port_requests(self, container: Container) -> list[PortRequest]:
        """Return the ports to publish in addition to the user's."""
        return []

    def list_visible_ports(self, container: Container) -> tuple[PublishedPort, ...]:
        """Return the published ports without those of this feature."""
        return container.ports

    async def acquire(self, container: Container, run: RunEnvironment) -> RunEnvironment:
        """Check or change a run whose volumes are mounted and whose networks are joined."""
        return run

    def release(self, container: Container) -> None:
        """Release the resources of `claim` and `acquire`. Idempotent."""


Features = Sequence[ContainerFeature]


def list_all_port_requests(features: Features, container: Container) -> list[PortRequest]:
    """Return the ports to publish for a container: the user's, and those of the features."""
    requests = list(list_port_requests(container.config, container.host))
    for feature in features:
        requests += feature.list_port_requests(container)
    return requests


def hide_feature_ports(features: Features, container: Container) -> Container:
    """Return the record as clients see it, without the ports that features have published."""
    for feature in features if container.ports else ():
        visible = feature.list_visible_ports(container)
        if visible != container.ports:
            container = replace(container, ports=visible)
    return container
