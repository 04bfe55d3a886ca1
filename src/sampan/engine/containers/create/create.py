"""Create containers, rejecting every error that can be detected before the start.

    check request -> image -> complete config -> name -> volumes, home, snapshot -> COMMIT -> event

A container exists once its record is committed. An interrupted creation can leave an orphaned
container directory (home), snapshot and anonymous volumes. The next daemon startup removes them.
"""

from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack, ExitStack
from functools import partial
from pathlib import Path
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from sampan.engine.containers.create import resolve, validate, workdir
from sampan.engine.containers.create.explicit_settings import extract_explicit_settings
from sampan.engine.containers.create.host_binds import HostBinds
from sampan.engine.containers.create.image_mounts import IMAGE, ImageMounts
from sampan.engine.containers.create.links import parse_link
from sampan.engine.containers.create.mounts import MountPlan, NoBindSource, plan_mounts
from sampan.engine.containers.create.names import check_name, generate_name
from sampan.engine.containers.create.network_plan import plan_networks
from sampan.engine.containers.create.resolve import Defaults
from sampan.engine.containers.features import Features
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container, ContainerLink, MountPoint
from sampan.engine.containers.registry import NoSuchContainer
from sampan.engine.containers.run.networking import Networking
from sampan.engine.containers.run.rootfs import RootFilesystems
from sampan.engine.containers.spec.seccomp_resolver import BUILTIN, UNCONFINED
from sampan.engine.containers.spec.user_namespace import NO_REMAPPING, Remapping
from sampan.engine.volumes import Volumes
from sampan.errors import InvalidArgument, SystemFailed
from sampan.lib.concurrency.cleanup import run_shielded
from sampan.lib.go import gotime
from sampan.lib.ids import ContainerId, random_id, shorten_id
from sampan.linux.beneath import resolve_beneath
from sampan.logs import drivers
from sampan.network.model import BRIDGE, HOST, NONE
from sampan.oci.digest import Digest
from sampan.oci.image_config import ImageRunConfig
from sampan.oci.platform import Platform, host_platform, is_compatible, parse_platform
from sampan.runtime.emulation import explain_unrunnable
from sampan.runtime.placeholders import create_placeholders
from sampan.runtime.runtimes import Runtimes
from sampan.runtime.spec import apparmor, limits, security_options
from sampan.runtime.spec.host_limits import HostLimits
from sampan.runtime.spec.seccomp import check_profile
from sampan.store.images import Image, ImageStore
from sampan.wire.containers import CreateRequest, HostSettings, parse_container_mode
from sampan.wire.extensions.labels import (
    CONTAINER,
    UPDATE,
    check_labels,
    list_ignored_image_labels,
    read_labels,
)


class CreatedContainer(Struct, frozen=True):
    id: ContainerId
    warnings: Sequence[str]


class PlannedContainer(Struct, frozen=True):
    """A validated container, ready to be created. An empty name is generated at creation."""

    container: Container
    mounts: Sequence[MountPlan]
    warnings: Sequence[str]
    fill: Callable[[Path], None] | None = None  # populates the rootfs before the commit; blocks


# Cache of image lookups by name and platform, shared by the requests of one batch.
ImageLookupCache = dict[tuple[str, str | None], tuple[Image | None, Sequence[str]]]


class Creator(ContainerOperation, kw_only=True):
    images: ImageStore
    rootfs: RootFilesystems
    image_mounts: ImageMounts
    volumes: Volumes
    networking: Networking
    host_binds: HostBinds
    features: Features
    host_limits: HostLimits
    runtimes: Runtimes
    defaults: Defaults
    hostname: str  # the host's name
    warm_up: Callable[[], None]  # prepares for the start that usually follows a create
    remapping: Remapping = NO_REMAPPING

    async def create(
        self,
        request: CreateRequest,
        *,
        name: str | None = None,
        platform: str | None = None,
        recursive_read_only: bool = True,
    ) -> CreatedContainer:
        """Validate a request, create the container and publish `create`.

        Raises ContainerNameTaken and the errors of `plan`.
        """
        self.warm_up()
        planned = await self.plan(
            request, name=name, platform=platform, recursive_read_only=recursive_read_only
        )
        return (await self.create_all([planned]))[0]

    async def plan(
        self,
        request: CreateRequest,
        *,
        name: str | None = None,
        platform: str | None = None,
        recursive_read_only: bool = True,
        images: ImageLookupCache | None = None,
        is_restored: bool = False,
    ) -> PlannedContainer:
        """Validate a request and complete it from the image and the defaults; create nothing.

        With `recursive_read_only`, a read-only bind also covers its submounts. `is_restored` means
        that the container has existed before. `images` caches image lookups and is updated. Raises
        NoSuchImage, InvalidArgument and the errors of volumes and networks.
        """
        identifier = ContainerId(random_id())
        requested_name = check_name(name) if name else ""
        validate.check_request(request)
        notices: list[str] = []
        for feature in self.features:
            request, feature_notices = await feature.adapt_request(request)
            notices += feature_notices
        images = {} if images is None else images
        key = request.Image, platform
        requested_platform = parse_platform(platform) if platform else None
        if request.Image and key not in images:
            images[key] = await self.workers.run(
                self._find_image, request.Image, requested_platform
            )
        image, platform_warnings = images.get(key, (None, ()))
        container, plans = await self._resolve(identifier, request, image)
        warnings: list[str] = []
        if plans:
            plans, warnings = await self.workers.run(
                self._resolve_binds, plans, recursive_read_only
            )
        container = replace(container, name=requested_name)
        for feature in self.features:
            container, warnings = await feature.admit(
                container, plans, warnings, is_restored=is_restored
            )
        warnings += self._check_host(container.host)
        if container.host.NetworkMode == HOST and container.host.PortBindings:
            warnings.append("Published ports are discarded when using host network mode")
        warnings += [
            *notices,
            *platform_warnings,
            *check_labels(container.explicit_labels, CONTAINER),
        ]
        warnings += (
            list_ignored_image_labels(image.spec.config.Labels, container.control_labels)
            if image
            else []
        )
        return PlannedContainer(container, plans, warnings)

    async def create_all(self, planned: Sequence[PlannedContainer]) -> Sequence[CreatedContainer]:
        """Create all planned containers in one commit, or none, and publish `create` events.

        Generates missing names, and creates volumes, directories and snapshots. Named volumes
        remain after a failure. Raises ContainerNameTaken.
        """
        with ExitStack() as stack:  # protects images and volumes until the records refer to them
            containers = []
            for plan in planned:
                name = plan.container.name or generate_name(self.registry.is_taken)
                stack.enter_context(self.registry.reserve_name_or_undo(name, plan.container.id))
                containers.append(replace(plan.container, name=name))
                stack.enter_context(self.registry.track_pending(containers[-1]))
            # Wait for a running image removal, which may have missed these containers.
            if self.registry.image_removal_lock.locked():
                async with self.registry.image_removal_lock:
                    pass
            await self._create_and_commit(containers, planned, stack)
        for container in containers:
            self.publish(container, "create")
        return [CreatedContainer(plan.container.id, plan.warnings) for plan in planned]

    def _find_image(self, name: str, platform: Platform | None) -> tuple[Image, list[str]]:
        """Resolve an image, and return it with any warnings about its platform."""
        image = self.images.resolve(name, platform)
        return image, _list_platform_warnings(image, is_explicit=platform is not None)

    # --- validation and planning ------------------------------------------------------------------

    async def _resolve(
        self, identifier: ContainerId, request: CreateRequest, image: Image | None
    ) -> tuple[Container, list[MountPlan]]:
        """Build the container's record, without name and mounts, and plan its mounts and networks.

        Applies the engine's defaults and the image's config, and resolves links and `container:`
        modes to IDs. The request is retained only with the update label.
        """
        host = resolve.apply_host_defaults(resolve.read_host_settings(request), self.defaults)
        image_config = image.spec.config if image else ImageRunConfig()
        config = resolve.merge_config(
            request, image_config, hostname=self._choose_hostname(identifier, host)
        )
        explicit = extract_explicit_settings(request, image_config)
        host = self._pin_namespaces(host)
        plans = plan_mounts(config, host, self._get_mounts)
        endpoints = request.NetworkingConfig.EndpointsConfig or {}
        networks = await plan_networks(self.networking.service, config, host, endpoints)
        container = Container(
            id=identifier,
            name="",
            created_ns=gotime.now_ns(),
            image_id=image.id if image else resolve.NO_IMAGE,
            chain_id=image.chain_id if image else None,
            config=config,
            host=host,
            argv=resolve.build_argv(config),
            networks=networks,
            links=self._resolve_links(host),
            log_path=self._choose_log_path(identifier, host),
            explicit_label_names=tuple(explicit.Labels or ()),
            explicit_config=replace(explicit, Labels=None),
            request=request if UPDATE in read_labels(explicit.Labels) else None,
        )
        return container, plans

    def _check_host(self, host: HostSettings) -> Sequence[str]:
        """Check runtime, security options, ID remapping, log driver and limits; return warnings.

        Raises InvalidArgument.
        """
        self.runtimes.get(host.Runtime)
        security_options.check_options(host.SecurityOpt)
        self.remapping.check(host)
        seccomp = security_options.find_value(host.SecurityOpt, "seccomp")
        if seccomp and seccomp not in {UNCONFINED, BUILTIN}:
            check_profile(seccomp)
        drivers.check_log_options(host.LogConfig.Type, host.LogConfig.Config or {})
        profile = security_options.find_value(host.SecurityOpt, "apparmor")
        warnings = apparmor.check_profile(profile, supported=self.host_limits.apparmor)
        return [*warnings, *limits.check_host_settings(host, self.host_limits)]

    def _resolve_binds(
        self, plans: Sequence[MountPlan], recursive_read_only: bool
    ) -> tuple[list[MountPlan], list[str]]:
        """Resolve bind sources and propagation; return the plans and warnings. Blocks.

        Raises NoBindSource if a required source is missing, and the errors of `HostBinds.resolve`.
        """
        binds = []
        warnings = []
        for plan in plans:
            point, warning = self.host_binds.resolve(plan.point)
            if plan.must_exist and not Path(point.source).exists():
                raise NoBindSource(point.source)
            is_recursive = point.recursive_read_only and recursive_read_only
            binds.append(replace(plan, point=replace(point, recursive_read_only=is_recursive)))
            warnings += [warning] if warning else []
        return binds, warnings

    def _choose_log_path(self, identifier: ContainerId, host: HostSettings) -> str:
        """Return the path of the log file; "" if the log driver writes none."""
        has_file = drivers.has_log_file(host.LogConfig.Type, host.LogConfig.Config)
        return str(self.paths.log(identifier)) if has_file else ""

    def _choose_hostname(self, identifier: ContainerId, host: HostSettings) -> str:
        """Return the default hostname: the host's, "" in `container:` mode, or the short ID."""
        if host.NetworkMode == "host":
            return self.hostname
        return "" if parse_container_mode(host.NetworkMode) is not None else shorten_id(identifier)

    def _pin_namespaces(self, host: HostSettings) -> HostSettings:
        """Replace names in `container:<name>` modes with IDs, because names can be reused.

        A missing network target keeps its name. Raises InvalidArgument if the target of an IPC or
        PID mode does not exist.
        """
        changes: dict[str, Any] = {}
        for field, must_exist in (("NetworkMode", False), ("IpcMode", True), ("PidMode", True)):
            name = parse_container_mode(getattr(host, field))
            if name is None:
                continue
            target = self.registry.find(name)
            if target is not None:
                changes[field] = f"container:{target.id}"
            elif must_exist:
                raise InvalidArgument(f"No such container: {name}")
        return replace(host, **changes)

    def _get_mounts(self, name: str) -> Sequence[MountPoint]:
        """Return a container's mounts for `--volumes-from`. Raises InvalidArgument if missing."""
        try:
            return self.registry.get(name).mounts
        except NoSuchContainer as error:
            raise InvalidArgument(error.message) from error

    def _resolve_links(self, host: HostSettings) -> tuple[ContainerLink, ...]:
        """Resolve `--link` on the default bridge; user-defined networks resolve links by DNS.

        Raises InvalidArgument if a target is missing or uses the host network.
        """
        if host.NetworkMode not in {BRIDGE, HOST, NONE}:
            return ()
        links = []
        for text in host.Links or ():
            name, alias = parse_link(text)
            target = self.registry.find(name)
            if target is None:
                raise InvalidArgument(
                    f"could not get container for {name}: No such container: {name}"
                )
            if target.host.NetworkMode == "host":
                raise InvalidArgument(
                    "conflicting options: host type networking can't be used with links. "
                    "This would result in undefined behavior"
                )
            links.append(ContainerLink(target.id, alias))
        return tuple(links)

    # --- creation ---------------------------------------------------------------------------------

    async def _create_and_commit(
        self,
        containers: Sequence[Container],
        planned: Sequence[PlannedContainer],
        stack: ExitStack,
    ) -> None:
        """Create volumes, directories and snapshots, populate them, then commit the records.

        Each plan's `fill` runs last, and an OSError while populating raises SystemFailed. A failure
        undoes everything except named volumes. `stack` receives the holds on images and volumes.
        """
        async with AsyncExitStack() as undo:
            records = []
            for container, container_plan in zip(containers, planned, strict=True):
                plans = await self._lease_images(container.id, container_plan.mounts, stack)
                for plan in plans:
                    if plan.point.type == "volume" and plan.point.name:
                        stack.enter_context(self.volumes.hold(plan.point.name))
                points = await self._ensure_volumes(container.id, plans, undo)
                records.append(replace(container, mounts=tuple(points)))
            undo.push_async_callback(
                run_shielded, partial(self._discard, records), what="undo a creation"
            )
            unpopulated = await self.workers.run(self._prepare, records)
            fills = [(plan.container.id, plan.fill) for plan in planned if plan.fill]
            fills[:0] = [
                (container.id, partial(self._populate, container)) for container in unpopulated
            ]
            for identifier, fill in fills:
                async with self.rootfs.mounted(identifier) as root:
                    try:
                        await self.workers.run(fill, root)
                    except OSError as error:
                        raise SystemFailed(error) from error
            # Commit point: once the records are stored, nothing is undone.
            await self.registry.add(*records)
            undo.pop_all()

    async def _lease_images(
        self, identifier: ContainerId, plans: Sequence[MountPlan], stack: ExitStack
    ) -> list[MountPlan]:
        """Resolve the images of image mounts, and protect them from GC until `stack` closes."""
        points = [plan.point for plan in plans]
        if not any(point.type == IMAGE for point in points):
            return list(plans)
        lease = self.image_mounts.resolve_and_lease(identifier, points)
        resolved = await self.workers.run(lease.__enter__)
        stack.push(lease.__exit__)
        return [replace(plan, point=point) for plan, point in zip(plans, resolved, strict=True)]

    async def _ensure_volumes(
        self, owner: ContainerId, plans: Sequence[MountPlan], undo: AsyncExitStack
    ) -> list[MountPoint]:
        """Create missing volumes; return all mount points, with volume names and paths filled in.

        New anonymous volumes belong to `owner`, and `undo` removes them.
        """
        points = []
        for plan in plans:
            point = plan.point
            if point.type == "volume":
                volume = await self.volumes.ensure(
                    point.name or None,
                    driver=point.driver,
                    options=plan.options,
                    labels=plan.labels,
                    owner=owner,
                )
                if not point.name:
                    undo.push_async_callback(
                        run_shielded,
                        partial(self.volumes.remove, volume.name, force=True),
                        what="undo a volume",
                    )
                point = replace(
                    point, name=volume.name, driver=volume.driver, source=str(volume.mountpoint)
                )
            points.append(point)
        return points

    def _prepare(self, containers: Sequence[Container]) -> list[Container]:
        """Create container directories and snapshots; return the containers to `_populate`.

        Raises NotFound if an image was removed after planning.
        """
        for image_id in {container.image_id for container in containers} - {resolve.NO_IMAGE}:
            self.images.get(Digest(image_id))  # raises if it was pruned after planning
        for container in containers:
            self.paths.container_dir(container.id).mkdir(parents=True, mode=0o710)
        self.rootfs.prepare({container.id: container.chain_id for container in containers})
        return [container for container in containers if self._needs_populating(container)]

    def _needs_populating(self, container: Container) -> bool:
        """Return whether a volume must be filled from the image, or the workdir created."""
        if any(point.type == "volume" and point.copy_up for point in container.mounts):
            return True
        working_dir = container.config.WorkingDir
        layers = self.rootfs.snapshots.list_lower_dirs(container.id) if working_dir else ()
        return bool(working_dir) and not workdir.is_in_layers(layers, working_dir)

    async def _discard(self, containers: Sequence[Container]) -> None:
        """Remove the root file systems and directories of containers whose creation failed."""
        for container in containers:
            await self.rootfs.remove(container.id)

    def _populate(self, container: Container, root: Path) -> None:
        """Create the working directory, and populate empty volumes with the image's files.

        Raises InvalidArgument if a volume would be mounted over a file.
        """
        if container.config.WorkingDir:
            workdir.ensure(root, container.config.WorkingDir)
        for point in container.mounts:
            if point.type == "volume" and point.copy_up:
                if point.destination == "/etc":
                    create_placeholders(root)  # so that the volume gets mtab and similar files
                source = resolve_beneath(root, point.destination)
                if source.exists() and not (source.is_dir() or point.subpath):
                    raise InvalidArgument(
                        "cannot mount volume over existing file, file exists " + point.destination
                    )
                volume = self.volumes.store.get(point.name)
                userns = self.remapping.get_userns(container.host)
                ids = userns.ids if userns else None
                self.volumes.store.mounter.copy_up(volume, source, subpath=point.subpath, ids=ids)


def _list_platform_warnings(image: Image, *, is_explicit: bool) -> list[str]:
    """Return warnings if the image is for another platform or can't run on this host.

    With `is_explicit`, another platform alone is no warning. An image without an architecture has
    none.
    """
    if not image.spec.architecture:
        return []
    actual = image.spec.platform
    host = host_platform()
    warnings = []
    if not is_explicit and not is_compatible(actual, host):
        warnings.append(
            f"The requested image's platform ({actual}) does not match the detected host platform "
            f"({host}) and no specific platform was requested"
        )
    reason = explain_unrunnable(actual)
    return [*warnings, reason] if reason else warnings
