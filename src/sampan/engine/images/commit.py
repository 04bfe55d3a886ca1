"""`docker commit`: create an image from a container's image and its writable layer.

Only the image records the lower layers, so a commit fails after a forced removal of the image.
"""

from typing import Any

from sampan.engine.containers.create.resolve import merge_argv, merge_env, merge_mappings
from sampan.engine.containers.io.changes import CommitRequest
from sampan.engine.containers.record import Container
from sampan.engine.images.changes import apply_changes
from sampan.engine.images.events import ImageEvents
from sampan.engine.images.new_layer import LayerAdder
from sampan.engine.images.progress import StorageError
from sampan.engine.images.tag import Tagger, parse_new_name
from sampan.lib.go import gotime
from sampan.lib.tar.writer import Writable
from sampan.oci.digest import Digest
from sampan.oci.image_config import HealthSpec, History, ImageRunConfig, ImageSpec
from sampan.runtime.placeholders import find_placeholders
from sampan.store.images import Image
from sampan.store.storage import StoreUser
from sampan.store.trees.diff import write_layer
from sampan.wire.codec import to_plain
from sampan.wire.containers import ContainerConfig


class ContainerCommit(StoreUser, kw_only=True):
    """Creates images from containers' writable layers."""

    tagger: Tagger
    events: ImageEvents

    async def commit(self, container: Container, request: CommitRequest) -> Digest:
        """Create the image, publish "create", tag the image if requested, and return its id.

        Raises InvalidArgument for a bad name or change, NoSuchImage if the container's image was
        removed, and StorageError on an I/O error.
        """
        reference = parse_new_name(request.repo, request.tag) if request.repo else None
        current = _to_image_config(container.config)
        requested = _to_image_config(request.config) if request.config else current
        config = merge_configs(apply_changes(requested, request.changes), current)
        try:
            image = await self.workers.run(self._commit, container, request, config)
        except OSError as error:
            raise StorageError(what="failed to commit container", error=error) from error
        self.events.publish_named("create", image, image.id)
        if reference is not None:
            await self.tagger.apply_tag(image, reference)
        return image.id

    def _commit(
        self, container: Container, request: CommitRequest, config: ImageRunConfig
    ) -> Image:
        """Store the writable layer, without mount placeholders, as a new image. Blocks.

        The image has the parent's platform and one more history entry. Raises NotFound if the
        container or its image is removed meanwhile.
        """
        upper = self.snapshots.get_upper_dir(container.id)
        placeholders = find_placeholders(upper, self.snapshots.list_lower_dirs(container.id))
        parent = self.images.get(container.image_id)
        created = gotime.format_ns(gotime.now_ns())
        platform = parent.spec.platform
        spec = ImageSpec(
            architecture=platform.architecture,
            os=platform.os,
            variant=platform.variant,
            created=created,
            author=request.author,
            comment=request.comment,
            config=config,
            container=container.id,
            container_config=to_plain(container.config),
        )
        entry = History(
            created=created,
            created_by=" ".join(container.argv),
            author=request.author,
            comment=request.comment,
        )

        def write(out: Writable) -> None:
            write_layer(upper, out, include=lambda path: path not in placeholders)
            # Verify that the snapshot still exists, so that no file was deleted while it was read.
            self.snapshots.get_upper_dir(container.id)

        return LayerAdder(**self.stores).create_from_writer(parent, write, spec, entry)


def merge_configs(requested: ImageRunConfig, container: ImageRunConfig) -> ImageRunConfig:
    """Merge a requested config with the container's config; requested values take precedence.

    Environment, labels, ports, volumes and health check merge by key. A requested entrypoint hides
    the container's command.
    """

    def pick(name: str) -> Any:  # a field of either config
        return getattr(requested, name) or getattr(container, name)

    entrypoint, command = merge_argv(requested, container)
    return ImageRunConfig(
        User=pick("User"),
        ExposedPorts=merge_mappings(container.ExposedPorts, requested.ExposedPorts),
        Env=merge_env(requested.Env, container.Env),
        Entrypoint=entrypoint,
        Cmd=command,
        Volumes=merge_mappings(container.Volumes, requested.Volumes),
        WorkingDir=pick("WorkingDir"),
        Labels=merge_mappings(container.Labels, requested.Labels),
        StopSignal=pick("StopSignal"),
        Healthcheck=_merge_health(requested.Healthcheck, container.Healthcheck),
        OnBuild=pick("OnBuild"),
        Shell=pick("Shell"),
        ArgsEscaped=pick("ArgsEscaped"),
    )


def _merge_health(requested: HealthSpec | None, base: HealthSpec | None) -> HealthSpec | None:
    """Fill the requested health check's unset fields from the base's."""
    if requested is None or base is None:
        return requested or base
    names = HealthSpec.__struct_fields__
    return HealthSpec(**{name: getattr(requested, name) or getattr(base, name) for name in names})


def _to_image_config(config: ContainerConfig) -> ImageRunConfig:
    """Return the fields of a container's config that an image's config has."""
    values = {name: getattr(config, name) for name in ImageRunConfig.__struct_fields__}
    health = config.Healthcheck
    values["Healthcheck"] = None if health is None else HealthSpec(**to_plain(health))
    return ImageRunConfig(**values)
