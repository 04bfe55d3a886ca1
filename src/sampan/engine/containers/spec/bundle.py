"""Writes a run's files: the container's /etc files and the OCI runtime's config.json.

The input of the pure spec builder is gathered here: the user in the container's own passwd,
namespaces of other containers, links, devices, the seccomp profile. The bundle is in the task's
directory and is removed with it.
"""

from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from sampan.engine.containers.create import links, workdir
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container, Health
from sampan.engine.containers.run.dependencies import find_network_owner, is_egress_restricted
from sampan.engine.containers.run.health_rules import make_probe
from sampan.engine.containers.run.networking import Networking
from sampan.engine.containers.run.run_resources import AcquiredResources
from sampan.engine.containers.spec import environment, etc_files
from sampan.engine.containers.spec import mounts as spec_mounts
from sampan.engine.containers.spec.etc_files import EtcFiles, EtcFilesInput, find_etc_paths
from sampan.engine.containers.spec.flat_binds import add_submount_binds
from sampan.engine.containers.spec.idmapped_volumes import IdMappedVolumes
from sampan.engine.containers.spec.mount_destinations import resolve_destinations
from sampan.engine.containers.spec.namespaces import NamespaceResolver, RunNamespaces
from sampan.engine.containers.spec.seccomp_resolver import SeccompResolver
from sampan.engine.containers.spec.user_namespace import NO_REMAPPING, Remapping
from sampan.errors import Conflict, NotFound
from sampan.linux.file_owner import act_as
from sampan.network.model import BRIDGE
from sampan.runtime.additions import SpecAdditions
from sampan.runtime.monitor import files as smallfiles
from sampan.runtime.placeholders import create_placeholders
from sampan.runtime.spec import apparmor, devices, security_options
from sampan.runtime.spec.host_limits import HostLimits
from sampan.runtime.spec.spec_builder import SpecInput, SpecMount, build_spec, list_capabilities
from sampan.runtime.spec.users import resolve_user
from sampan.wire.containers import ContainerConfig, Ulimit, parse_container_mode


class WrittenBundle(Struct, frozen=True):
    """A start's changes to the record; close `temporary_mounts` once the process exists."""

    config: ContainerConfig
    health: Health | None
    temporary_mounts: ExitStack
    mounted_files: tuple[str, ...]


class ResolvedLinks(Struct, frozen=True):
    hosts: tuple[tuple[str, str], ...] = ()  # (names, address)
    env: tuple[str, ...] = ()


class BundleWriter(ContainerOperation, kw_only=True):
    """`init_path` is the host's tini; `default_ulimits` are the daemon's defaults."""

    networking: Networking
    files: EtcFiles
    host_limits: HostLimits
    seccomp: SeccompResolver
    volumes: IdMappedVolumes
    additions: SpecAdditions
    init_path: str
    default_ulimits: tuple[Ulimit, ...]
    remapping: Remapping = NO_REMAPPING

    async def write(self, container: Container, acquired: AcquiredResources) -> WrittenBundle:
        """Write the /etc files and config.json of a run, and create missing bind sources.

        The caller closes the result's `temporary_mounts` after the launch. Raises UnknownUser,
        NoSuchDevice, Conflict (a dependency is not running), and mount and namespace errors.
        """
        config = self._resolve_config(container)
        files: tuple[str, ...] = ()
        if container.mounts:
            files = await self.workers.run(spec_mounts.list_mounted_files, container)
        networks = acquired.network.networks
        container = replace(container, config=config, networks=networks, mounts=acquired.mounts)
        resolved_links = self._resolve_links(container)
        resolver = NamespaceResolver(
            registry=self.registry, paths=self.paths, remapping=self.remapping
        )
        namespaces = resolver.resolve(container, acquired.network.netns)
        with ExitStack() as stack:
            await self.workers.run(
                self._write, container, acquired, resolved_links, namespaces, stack
            )
            probe = make_probe(config.Healthcheck, config.Shell)
            return WrittenBundle(config, Health() if probe else None, stack.pop_all(), files)

    def _resolve_config(self, container: Container) -> ContainerConfig:
        """Return the container's config, with the host and domain name of its network's owner."""
        owner = find_network_owner(container, self.registry.find)
        if owner is None:
            return container.config
        owner_config = owner.config
        return replace(
            container.config, Hostname=owner_config.Hostname, Domainname=owner_config.Domainname
        )

    # --- links ------------------------------------------------------------------------------------

    def _resolve_links(self, container: Container) -> ResolvedLinks:
        """Collect the hosts entries and environment variables of default bridge links.

        Raises Conflict if a linked container is not running or has no bridge address.
        """
        if BRIDGE not in container.networks:
            return ResolvedLinks()
        hosts = []
        env = []
        for link in container.links:
            target = self.registry.get(link.container_id)
            owner = find_network_owner(target, self.registry.find)
            address = links.find_bridge_address(owner) if owner else ""
            if not target.state.pid or not address:
                description = f"/{target.name} AS /{container.name}/{link.alias}"
                raise Conflict(f"Cannot link to a non running container: {description}")
            hosts.append((links.format_hosts_entry(target, link.alias), address))
            env += links.make_link_environment(container, target, link.alias, address)
        return ResolvedLinks(tuple(hosts), tuple(env))

    async def refresh_hosts(self, container: Container) -> None:
        """Rewrite a running container's /etc/hosts, unless a link target is stopped or removed."""
        try:
            resolved_links = self._resolve_links(container)
        except (Conflict, NotFound):  # keep the old entries
            return
        etc_input = self._collect_etc_input(container, resolved_links)
        await self.workers.run(self.files.write_hosts, container, etc_input)

    async def refresh_linking_hosts(self, started: Container) -> None:
        """Rewrite /etc/hosts of the running containers that link to `started`."""
        for parent in self.registry.list_with_links():
            if parent.state.pid and any(link.container_id == started.id for link in parent.links):
                await self.refresh_hosts(parent)

    def _collect_etc_input(
        self, container: Container, resolved_links: ResolvedLinks
    ) -> EtcFilesInput:
        """Collect the addresses, links, DNS mode and host gateways for the /etc files.

        Without host gateways of the daemon, the container's first gateway is used.
        """
        endpoints = [
            network.endpoint for network in container.networks.values() if network.endpoint
        ]
        return EtcFilesInput(
            addresses=etc_files.list_addresses(container),
            links=resolved_links.hosts,
            uses_embedded_dns=etc_files.has_embedded_dns(container),
            host_gateways=self.networking.service.list_host_gateways()
            or tuple(endpoint.gateway for endpoint in endpoints if endpoint.gateway)[:1],
        )

    # --- files (in a worker) ----------------------------------------------------------------------

    def _write(
        self,
        container: Container,
        acquired: AcquiredResources,
        resolved_links: ResolvedLinks,
        namespaces: RunNamespaces,
        stack: ExitStack,
    ) -> None:
        """Write a container's /etc files, prepare its mounts, and write its config.json.

        Blocks. In `container:` network mode, the owner's /etc files are used instead. Creates
        missing bind sources, and the placeholders and working directory in the rootfs. Temporary
        mounts last until `stack` is closed. Raises InvalidArgument for an invalid mount or a
        missing mounted file.
        """
        root_ids = namespaces.ids.root if namespaces.ids else None
        if parse_container_mode(container.host.NetworkMode) is None:
            self.files.write(container, self._collect_etc_input(container, resolved_links))
            self.files.chown(container, root_ids or (0, 0))
        rootfs = acquired.rootfs
        temp_dir = self.paths.rootfs_mounts
        spec_mounts.check_mounted_files(container)
        with act_as(root_ids):
            self.live.created_sources.extend(spec_mounts.create_bind_sources(container.mounts))
            create_placeholders(rootfs)
            workdir.ensure(rootfs, container.config.WorkingDir or "/")
        etc = find_etc_paths(container, self.registry, self.paths)
        userns = self.remapping.get_userns(container.host)
        map_mount = (
            partial(self.volumes.map_mount, userns, stack) if userns else lambda mount: mount
        )
        mounts = spec_mounts.build(
            self._update_image_paths(container), etc, temp_dir, stack, map_mount=map_mount
        )
        with act_as(root_ids):
            mounts = spec_mounts.add_tmpfs_modes(mounts, rootfs)
        if namespaces.ids and container.host.Runtime in self.remapping.flat_bind_runtimes:
            mounts = add_submount_binds(mounts, self.paths.exec_root, namespaces.ids.root)
        if namespaces.ids or self.host_limits.privileges.ids:
            mounts = spec_mounts.add_locked_options(mounts)
        spec = self._build_spec(container, acquired.rootfs, resolved_links, namespaces, mounts)
        self.additions.apply(spec, container.host, {mount.destination for mount in mounts})
        resolve_destinations(spec)
        bundle = self.paths.bundle(container.id)
        bundle.mkdir(parents=True, exist_ok=True, mode=0o700)
        smallfiles.write(f"{bundle}/config.json", msgspec.json.encode(spec))

    def _update_image_paths(self, container: Container) -> Container:
        """Return a copy with the current source paths of image mounts; the exec root may move."""
        points = list(container.mounts)
        for index, point in enumerate(points):
            if point.type == "image":
                source = self.paths.image_mount(container.id, index)
                points[index] = replace(point, source=str(source))
        return replace(container, mounts=tuple(points))

    def _build_spec(
        self,
        container: Container,
        rootfs: Path,
        resolved_links: ResolvedLinks,
        namespaces: RunNamespaces,
        mounts: tuple[SpecMount, ...],
    ) -> dict[str, Any]:
        """Return the container's OCI runtime spec.

        Blocks. Resolves the user in `rootfs`, the seccomp profile and the devices (all of the
        host's if privileged), and prepares the AppArmor profile. Raises UnknownUser, NoSuchDevice.
        """
        config = container.config
        host = container.host
        if is_egress_restricted(container, self.registry.find):  # raw sockets bypass the rules
            host = replace(host, CapDrop=[*(host.CapDrop or ()), "NET_RAW"])
        user = resolve_user(rootfs, config.User, host.GroupAdd or [])
        rows, columns = host.ConsoleSize or (0, 0)
        profile, annotations = self.seccomp.resolve_profile(
            host, list_capabilities(host, self.host_limits)
        )
        host_devices = devices.list_host_devices() if host.Privileged else ()
        return build_spec(
            SpecInput(
                host=host,
                args=container.argv,
                env=environment.build(config, links=resolved_links.env, home=user.home),
                rootfs=str(rootfs),
                host_limits=self.host_limits,
                cgroup_path=self.paths.cgroup(container.id, host.CgroupParent),
                cwd=config.WorkingDir or "/",
                uid=user.uid,
                gid=user.gid,
                additional_gids=user.additional_gids,
                hostname=config.Hostname,
                domainname=config.Domainname,
                mounts=mounts,
                namespaces=namespaces.spec,
                terminal=config.Tty,
                console_size=(rows, columns),
                shm_path=namespaces.shm_path,
                init_path=self.init_path if host.Init else "",
                apparmor=apparmor.prepare_profile(
                    security_options.find_value(host.SecurityOpt, "apparmor"),
                    privileged=host.Privileged,
                    supported=self.host_limits.apparmor,
                    pid_namespace=namespaces.spec.pid,
                ),
                seccomp=profile,
                devices=(*host_devices, *devices.list_mapped_devices(host.Devices or ())),
                block_io=devices.build_block_io_limits(host),
                default_ulimits=self.default_ulimits,
                annotations=annotations,
                ids=namespaces.ids,
            )
        )
