"""`docker inspect` of a container."""

from collections.abc import Callable

from msgspec.structs import replace

from sampan.engine.containers.create import ports
from sampan.engine.containers.create.links import format_link
from sampan.engine.containers.features import Features, hide_feature_ports
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container, RunState
from sampan.engine.containers.run.dependencies import find_network_owner
from sampan.engine.containers.run.rootfs import RootFilesystems
from sampan.engine.containers.views.parts import (
    make_health_view,
    make_mount_views,
    make_network_views,
)
from sampan.engine.images.platforms import find_manifest
from sampan.errors import NotFound
from sampan.lib.go import gotime
from sampan.lib.ids import ContainerId
from sampan.logs.drivers import is_log_path_exposed
from sampan.network.model import BRIDGE
from sampan.runtime.spec import apparmor, security_options
from sampan.store.images import ImageStore
from sampan.wire.container_views import (
    ContainerInspect,
    GraphDriverView,
    NetworkSettingsView,
    StateView,
)
from sampan.wire.containers import EndpointSettings

START_TIMEOUT_S = 2.0  # how long `inspect` waits for a start


class Inspector(ContainerOperation, kw_only=True):
    """`exec_ids` gives the running execs of a container."""

    rootfs: RootFilesystems
    images: ImageStore
    exec_ids: Callable[[ContainerId], list[str]]
    apparmor_supported: bool = False
    features: Features = ()

    async def inspect(self, name_or_id: str, *, size: bool = False) -> ContainerInspect:
        """Describe a container, briefly waiting for a start in progress.

        `size` also measures its disk usage. The ports of features are hidden. Raises
        NoSuchContainer.
        """
        container = self.registry.get(name_or_id)
        starts = self.live.starts
        if container.id in starts and not container.state.running:
            # Like dockerd: cAdvisor inspects when a cgroup appears, and retries after a minute.
            await starts.wait_until(lambda: container.id not in starts, START_TIMEOUT_S)
            container = self.registry.get(name_or_id)
        view = self._describe(hide_feature_ports(self.features, container))
        return await self.workers.run(self._add_disk_fields, view, container, size)

    def measure_sizes(self, container: Container) -> tuple[int, int]:
        """Return the size in bytes of the writable layer, and the total with the image. Blocks.

        A removed container or image counts as 0.
        """
        try:
            layer_bytes = self.rootfs.measure_size_bytes(container.id)
        except NotFound:  # removed meanwhile
            return 0, 0
        try:
            image_bytes = self.images.get(container.image_id).size_bytes
        except NotFound:  # the image was removed by force
            image_bytes = 0
        return layer_bytes, layer_bytes + image_bytes

    def _describe(self, container: Container) -> ContainerInspect:
        """Build the `inspect` response without the fields that require disk access.

        The /etc file paths are those of the network's owner. They and the log path are empty until
        a start has been attempted.
        """
        path, *arguments = container.argv
        owner_id = (find_network_owner(container, self.registry.find) or container).id
        log_driver = container.host.LogConfig.Type
        has_files = bool(container.state.started_ns or container.sandbox or container.state.error)
        return ContainerInspect(
            Id=container.id,
            Created=gotime.format_ns(container.created_ns),
            Path=path,
            Args=arguments,
            State=make_state_view(container.state),
            Image=container.image_id,
            ResolvConfPath=str(self.paths.resolv_conf(owner_id)) if has_files else "",
            HostnamePath=str(self.paths.hostname(owner_id)) if has_files else "",
            HostsPath=str(self.paths.hosts(owner_id)) if has_files else "",
            LogPath=container.log_path if has_files and is_log_path_exposed(log_driver) else "",
            Name=f"/{container.name}",
            RestartCount=container.restart_count,
            Driver=container.driver,
            Platform="linux",
            AppArmorProfile=apparmor.choose_profile(
                security_options.find_value(container.host.SecurityOpt, "apparmor"),
                privileged=container.host.Privileged,
                supported=self.apparmor_supported,
            ),
            ExecIDs=self.exec_ids(container.id) or None,
            HostConfig=replace(container.host, Links=self._describe_links(container)),
            GraphDriver=GraphDriverView(Data=None, Name=container.driver),
            Mounts=make_mount_views(container.mounts),
            Config=container.config,
            NetworkSettings=make_network_settings(container),
        )

    def _describe_links(self, container: Container) -> list[str] | None:
        """Return the links to existing targets as `/TARGET:/CONTAINER/ALIAS`, or None."""
        links = []
        for link in container.links:
            target = self.registry.find(link.container_id)
            if target is not None:
                links.append(format_link(container, target, link.alias))
        return links or None

    def _add_disk_fields(
        self, view: ContainerInspect, container: Container, size: bool
    ) -> ContainerInspect:
        """Add the overlay directories, the image's manifest and, with `size`, the sizes. Blocks."""
        if size:
            layer_bytes, total_bytes = self.measure_sizes(container)
            view = replace(view, SizeRw=layer_bytes, SizeRootFs=total_bytes)
        manifest = find_manifest(self.images, container.image_id)
        return replace(
            view, GraphDriver=self._describe_layers(container), ImageManifestDescriptor=manifest
        )

    def _describe_layers(self, container: Container) -> GraphDriverView:
        """Return the overlay directories as GraphDriver; without a snapshot, `Data` is None."""
        snapshots = self.rootfs.snapshots
        try:
            upper = snapshots.get_upper_dir(container.id)
            lowers = snapshots.list_lower_dirs(container.id)
        except NotFound:
            return GraphDriverView(Data=None, Name=container.driver)
        return GraphDriverView(
            Name=container.driver,
            Data={
                "LowerDir": ":".join(str(lower) for lower in lowers),
                "MergedDir": str(self.paths.rootfs(container.id)),
                "UpperDir": str(upper),
                "WorkDir": str(upper.parent / "work"),
            },
        )


def make_state_view(state: RunState) -> StateView:
    return StateView(
        Status=state.status,
        Running=state.running,
        Paused=state.paused,
        Restarting=state.restarting,
        OOMKilled=state.oom_killed,
        Dead=state.dead,
        Pid=state.pid,
        ExitCode=state.exit_code,
        Error=state.error,
        StartedAt=gotime.format_ns(state.started_ns),
        FinishedAt=gotime.format_ns(state.finished_ns),
        Health=make_health_view(state.health),
    )


def make_network_settings(container: Container) -> NetworkSettingsView:
    """Return `NetworkSettings`; the top-level addresses are those on the default bridge.

    Unpublished exposed ports are listed only while the container has a network interface.
    """
    networks = make_network_views(container)
    bridge = networks.get(BRIDGE, EndpointSettings())
    connected = any(
        network.endpoint and network.endpoint.interface for network in container.networks.values()
    )
    exposed = ports.list_exposed(container.config, container.host) if connected else []
    return NetworkSettingsView(
        SandboxID=container.id if container.sandbox else "",
        SandboxKey=container.sandbox,
        Ports=ports.describe_bindings(container.ports, exposed),
        EndpointID=bridge.EndpointID,
        Gateway=bridge.Gateway,
        GlobalIPv6Address=bridge.GlobalIPv6Address,
        GlobalIPv6PrefixLen=bridge.GlobalIPv6PrefixLen,
        IPAddress=bridge.IPAddress,
        IPPrefixLen=bridge.IPPrefixLen,
        IPv6Gateway=bridge.IPv6Gateway,
        MacAddress=bridge.MacAddress,
        Networks=networks,
    )
