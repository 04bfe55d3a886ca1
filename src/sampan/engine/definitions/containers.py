"""Export container definitions and create containers from them; all recreation uses this."""

import io
from contextlib import suppress
from functools import partial
from pathlib import Path

from msgspec.structs import asdict, replace

from sampan.engine.containers.create.create import Creator, PlannedContainer
from sampan.engine.containers.create.explicit_settings import (
    SHORT_ID,
    extract_explicit_settings,
    subtract_image,
)
from sampan.engine.containers.create.mounts import MountPlan
from sampan.engine.containers.io import injected
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import ROLE_START_FIRST, ROLE_STOP_FIRST, Container, MountPoint
from sampan.engine.containers.run.dependencies import get_namespace_owner, replace_namespace_owner
from sampan.engine.definitions.inspected import map_container_references, split_hostname
from sampan.engine.definitions.model import ContainerDefinition, ResolvedMount
from sampan.errors import NotFound
from sampan.lib.ids import shorten_id
from sampan.oci.image_config import ImageRunConfig
from sampan.store.trees.apply import extract_archive
from sampan.wire.containers import ContainerConfig, CreateRequest, HostSettings, NetworkingRequest
from sampan.wire.extensions.labels import COMPOSE_PREFIX, UPDATE, read_labels
from sampan.wire.projects.replacement import InjectedFile


class ContainerDefinitions(ContainerOperation, kw_only=True):
    creator: Creator

    def list_persistent(self) -> list[Container]:
        """Return one container per name, excluding swarm tasks, job runs and `--rm` containers.

        Containers that are being removed are excluded too.
        """
        return [
            container
            for container in self.registry.list()
            if container.kind.is_backed_up and not container.state.removing
        ]

    async def export(self, container: Container) -> ContainerDefinition:
        """Return the container's definition; it counts as running if an update has stopped it.

        The definition has the user's settings and injected files, with names instead of IDs. A
        generated hostname is stored in `Hostname`, outside the request.
        """
        counterparts = self.registry.list_counterparts(container.id)
        is_updating = any(
            counterpart.replacement_state.role in {ROLE_START_FIRST, ROLE_STOP_FIRST}
            for counterpart in counterparts
        )
        user_config, files = await self.workers.run(self._read_stored, container)
        endpoints = {
            name: replace(membership.requested, NetworkID="")
            for name, membership in container.networks.items()
        }
        request = CreateRequest(
            **asdict(user_config),
            HostConfig=self._export_host(container),
            NetworkingConfig=NetworkingRequest(EndpointsConfig=endpoints),
        )
        hostname = container.config.Hostname
        return ContainerDefinition(
            Id=container.id,
            Name=self._resolve_name(container.id),
            ImageId=container.image_id,
            Hostname=hostname if not user_config.Hostname and SHORT_ID.fullmatch(hostname) else "",
            Request=request,
            Mounts=list(map(describe_mount, container.mounts)),
            Files=files,
            Running=container.state.running or is_updating,
            Paused=container.state.paused,
            StartedNs=container.state.started_ns,
        )

    def _resolve_name(self, reference: str) -> str:
        """Return the user-visible name of a container, or `reference` if it does not exist."""
        container = self.registry.find(reference)
        return container.display_name if container else reference

    def _export_host(self, container: Container) -> HostSettings:
        """Return the current host config, with names for IDs and without this engine's defaults.

        Those defaults are runtime, cgroup parent, and masked and read-only paths. Links are the
        current ones, and a removed namespace owner is given by its last known name.
        """
        host = map_container_references(container.host, self._resolve_name)
        defaults = self.creator.defaults
        share = container.share
        if share and share.owner_names and not self.registry.find(get_namespace_owner(host)):
            host = replace_namespace_owner(host, share.owner_names[0])
        mode = host.NetworkMode
        names_by_id = (
            name
            for name, membership in container.networks.items()
            if membership.network_id.startswith(mode)
        )
        links = [
            f"{self._resolve_name(link.container_id)}:{link.alias}" for link in container.links
        ]
        masked = list(defaults.masked_paths)
        readonly = list(defaults.readonly_paths)
        return replace(
            host,
            NetworkMode=mode if mode in container.networks else next(names_by_id, mode),
            Links=links or (None if mode == "bridge" else host.Links),
            Runtime="" if host.Runtime == defaults.runtime else host.Runtime,
            CgroupParent="" if host.CgroupParent == defaults.cgroup_parent else host.CgroupParent,
            MaskedPaths=None if host.MaskedPaths == masked else host.MaskedPaths,
            ReadonlyPaths=None if host.ReadonlyPaths == readonly else host.ReadonlyPaths,
        )

    def _read_stored(self, container: Container) -> tuple[ContainerConfig, list[InjectedFile]]:
        """Return the user-specified config and the injected files.

        Blocks. For a Compose container stored by an earlier version, also detects the injected
        files in its writable layer.
        """
        files = injected.read_files(self.paths.container_dir(container.id))
        user_config = container.explicit_config or self._recover_settings(container)
        if (
            not container.explicit_config
            and f"{COMPOSE_PREFIX}service" in container.explicit_labels
        ):
            with suppress(NotFound, FileNotFoundError):  # the container is being removed
                upper = self.creator.rootfs.snapshots.get_upper_dir(container.id)
                detected = injected.detect_files(
                    upper, container.created_ns, container.state.started_ns
                )
                files = list({file.Path: file for file in (*detected, *files)}.values())
        return replace(
            user_config, Image=container.image_name, Labels=dict(container.explicit_labels)
        ), files

    def _recover_settings(self, container: Container) -> ContainerConfig:
        """Reconstruct the user-specified config of a container from an earlier version. Blocks.

        Uses the stored request if there is one. Otherwise subtracts the image's settings and a
        generated hostname from the config; a removed image counts as empty.
        """
        image = ImageRunConfig()
        config = container.config
        with suppress(NotFound):  # the image was force-removed
            image = self.creator.images.get(container.image_id).spec.config
        if container.request:
            return extract_explicit_settings(container.request, image)
        user_config = subtract_image(replace(config, Labels=dict(container.explicit_labels)), image)
        is_copy = SHORT_ID.fullmatch(config.Hostname) and config.Hostname != shorten_id(
            container.id
        )
        if container.explicit_label_names is not None and not is_copy:
            user_config = replace(user_config, Labels=dict(container.explicit_labels))
        return split_hostname(user_config, container.id, container.host)[0]

    async def correct_labels(self) -> None:
        """Stop treating image labels as user labels in earlier versions' records.

        Also drops a stored request unless the user's labels enable updates. Call at startup.
        Updates the records in the registry without saving them.
        """
        for container in self.registry.list_all():
            if container.explicit_config is None:
                labels = (await self.workers.run(self._recover_settings, container)).Labels or {}
                request = container.request if UPDATE in read_labels(labels) else None
                user_keys = tuple(key for key in labels if key in container.labels)
                with suppress(NotFound):
                    change = partial(replace, explicit_label_names=user_keys, request=request)
                    await self.registry.update_in_memory(container.id, change)

    async def create(self, definition: ContainerDefinition) -> Container:
        """Create the container with its files, completely or not at all; don't start it."""
        planned = await plan_from_definition(self.creator, definition, is_restored=True)
        [created] = await self.creator.create_all([planned])
        return self.registry.get(created.id)


def describe_mount(point: MountPoint) -> ResolvedMount:
    """Return a mount as definitions store it; a replaced Docker socket has the requested path."""
    return ResolvedMount(
        Type=point.type,
        Source=point.requested_source or point.source,
        Name=point.name,
        Destination=point.destination,
        RW=point.rw,
        Subpath=point.subpath,
        ImageId=point.image_id,
    )


async def plan_from_definition(
    creator: Creator,
    definition: ContainerDefinition,
    platform: str | None = None,
    *,
    is_restored: bool = False,
) -> PlannedContainer:
    """Plan the container of a definition, for `Creator.create_all`. Raises as `Creator.plan` does.

    The container uses `ImageId` under the original image name, keeps its generated host name and
    the names of its anonymous volumes, and gets the injected files. If a container whose volumes it
    shares is gone, it gets the mounts that it had inherited from that container.
    """
    request = definition.Request
    name = definition.Name
    requested = request.HostConfig.VolumesFrom or []
    sources = [
        bind
        for bind in requested
        if not definition.Mounts or creator.registry.find(bind.partition(":")[0])
    ]
    host = replace(request.HostConfig, VolumesFrom=sources or None)
    pinned = replace(request, Image=definition.ImageId or request.Image, HostConfig=host)
    planned = await creator.plan(pinned, name=name, platform=platform, is_restored=is_restored)
    old_mounts = {
        mount.Destination: mount for mount in definition.Mounts if mount.Type in {"volume", "bind"}
    }
    mounts = []
    for plan in planned.mounts:
        old = old_mounts.pop(plan.point.destination, None)
        point = plan.point
        is_anonymous = point.type == "volume" and not point.name
        mounts.append(
            replace(plan, point=replace(point, name=old.Name)) if old and is_anonymous else plan
        )
    for mount in old_mounts.values() if sources != requested else ():
        point = MountPoint(mount.Type, mount.Destination, mount.Source, mount.Name, rw=mount.RW)
        point, _ = await creator.workers.run(creator.host_binds.resolve, point)
        mounts.append(MountPlan(replace(point, subpath=mount.Subpath)))
    new = planned.container
    hostname = new.config.Hostname
    if hostname == shorten_id(new.id):
        hostname = definition.Hostname or hostname
    new = replace(
        new,
        config=replace(
            new.config,
            Image=request.Image if definition.ImageId else new.config.Image,
            Hostname=hostname,
        ),
        host=replace(new.host, VolumesFrom=request.HostConfig.VolumesFrom),
        mounts=tuple(plan.point for plan in mounts),
        is_socket_checked=new.is_socket_checked and sources == requested,
    )
    inject = partial(_inject, definition.Files, new, creator.paths.container_dir(new.id))
    return replace(planned, container=new, mounts=mounts, fill=inject if definition.Files else None)


def _inject(files: list[InjectedFile], container: Container, home: Path, root: Path) -> None:
    """Store the files in `home` and write them into a new root file system.

    Blocks. Files below a mount are not written, because the volume already contains them.
    """
    injected.save_files(home, files)
    for file in files:
        if not any(Path(file.Path).is_relative_to(point.destination) for point in container.mounts):
            extract_archive(
                io.BytesIO(injected.pack_file(file)),
                root,
                keep_directories=True,
                reject_escapes=True,
            )
