"""GET /images/{name}/json and /history: the details and build history of an image."""

from collections.abc import Sequence

import msgspec

from sampan.engine.images.layers import list_chain_ids, measure_layer
from sampan.engine.images.platforms import PlatformViews, to_api_descriptor
from sampan.lib.go import gotime
from sampan.lib.units import NANOS
from sampan.oci.descriptor import Platform
from sampan.oci.digest import ChainId
from sampan.oci.image_config import ImageRunConfig
from sampan.store.attestations import find_statements
from sampan.store.images import Image, NamedImage
from sampan.store.storage import StoreUser
from sampan.wire.containers import ContainerConfig, HealthConfig
from sampan.wire.images import (
    AttestationStatement,
    DriverData,
    HistoryItem,
    ImageInspect,
    ImageMetadata,
    LayersView,
)

DRIVER = "overlay2"  # clients test for Docker's driver name
MISSING_ID = "<missing>"


class ImageInspector(StoreUser, kw_only=True):
    platforms: PlatformViews

    async def inspect(
        self, name: str, *, platform: Platform | None = None, manifests: bool = False
    ) -> ImageInspect:
        """Describe an image; with `manifests` all its platforms. Raises NoSuchImage."""
        return await self.workers.run(self._inspect, name, platform, manifests)

    async def list_attestations(
        self,
        name: str,
        *,
        platform: Platform | None = None,
        types: Sequence[str] = (),
        statements: bool = False,
    ) -> list[AttestationStatement]:
        """Return an image's attestations for a platform, of `types` if any are given.

        With `statements`, each includes its content. Raises NoSuchImage, PlatformMismatch.
        """
        return await self.workers.run(self._list_attestations, name, platform, types, statements)

    def _list_attestations(
        self, name: str, platform: Platform | None, types: Sequence[str], statements: bool
    ) -> list[AttestationStatement]:
        """List an image's attestations of these types, with content if `statements`."""
        named_image = self.images.resolve_named(name, platform)
        return [
            AttestationStatement(
                Descriptor=to_api_descriptor(statement.blob),
                PredicateType=statement.predicate_type,
                Statement=self.platforms.read_statement(statement) if statements else None,
            )
            for statement in find_statements(self.images.root_manifests, named_image)
            if not types or statement.predicate_type in types
        ]

    async def list_history(
        self, name: str, *, platform: Platform | None = None
    ) -> list[HistoryItem]:
        """Return an image's steps, newest first. Raises NoSuchImage, PlatformMismatch."""
        return await self.workers.run(self._list_history, name, platform)

    def _inspect(self, name: str, platform: Platform | None, manifests: bool) -> ImageInspect:
        """Build the `inspect` response. Blocks.

        An image without repository digests shows those of its index.
        """
        named_image = self.images.resolve_named(name, platform)
        image = named_image.image
        spec = named_image.image.spec
        return ImageInspect(
            Id=image.id,
            RepoTags=[name.familiar for name in self.images.root_manifests.list_tags(image.id)],
            RepoDigests=self.images.list_digests(image.id) or self._list_index_digests(named_image),
            Parent=image.parent or "",
            Comment=_choose_comment(image),
            Created=gotime.format_ns(image.created_ns),
            Container=spec.container,
            ContainerConfig=spec.container_config,
            DockerVersion=spec.docker_version,
            Author=spec.author,
            Config=to_container_config(spec.config),
            Architecture=spec.architecture,
            Variant=spec.variant,
            Os=spec.os or "linux",
            OsVersion=spec.os_version,
            Size=image.size_bytes,
            GraphDriver=DriverData(Data=self._describe_layers(image.chain_id), Name=DRIVER),
            RootFS=LayersView(Layers=[str(diff_id) for diff_id in spec.rootfs.diff_ids]),
            Metadata=ImageMetadata(LastTagTime=gotime.format_ns(max(image.tagged_ns, 0))),
            Descriptor=self.platforms.describe_root(named_image),
            Manifests=self.platforms.list_manifests(named_image) if manifests else None,
            Identity=self.platforms.describe_identity(named_image),
        )

    def _list_index_digests(self, named_image: NamedImage) -> list[str]:
        """Return the repository digests of the index that the image is one platform of."""
        root = named_image.root_digest
        references = [] if root is None else self.images.root_manifests.list_repo_digests(root)
        return sorted(reference.familiar for reference in references)

    def _describe_layers(self, chain_id: ChainId | None) -> dict[str, str]:
        """Return the overlay directories of an image's layers; empty if not unpacked."""
        if chain_id is None or not self.snapshots.exists(chain_id):
            return {}
        upper = self.snapshots.get_upper_dir(chain_id)
        data = {
            "MergedDir": str(upper.parent / "merged"),
            "UpperDir": str(upper),
            "WorkDir": str(upper.parent / "work"),
        }
        if lowers := self.snapshots.list_lower_dirs(chain_id):
            data["LowerDir"] = ":".join(str(path) for path in lowers)
        return data

    def _list_history(self, name: str, platform: Platform | None) -> list[HistoryItem]:
        """Return the image's steps, newest first, with their layer sizes. Blocks.

        Steps without a local image have the id `<missing>`.
        """
        image = self.images.resolve(name, platform)
        chains = iter(list_chain_ids(image.spec))
        steps: list[HistoryItem] = []
        for entry in image.spec.history:
            chain = None if entry.empty_layer else next(chains, None)
            steps.append(
                HistoryItem(
                    Comment=entry.comment,
                    Created=_parse_seconds(entry.created),
                    CreatedBy=entry.created_by,
                    Id=MISSING_ID,
                    Size=measure_layer(self.snapshots, chain) if chain else 0,
                )
            )
        return self._add_ids(image, steps[::-1])

    def _add_ids(self, image: Image, steps: list[HistoryItem]) -> list[HistoryItem]:
        """Add ids and tags to the steps that have a local image: the image and its parents.

        `steps` are newest first; the first gets the image, and each further step the next parent.
        """
        history: list[HistoryItem] = []
        current: Image | None = image
        for step in steps:
            if current is None:
                history.append(step)
                continue
            tags = [reference.familiar for reference in self.images.list_tags(current.id)]
            history.append(msgspec.structs.replace(step, Id=current.id, Tags=tags or None))
            current = self.images.find_parent(current)
        return history


def to_container_config(config: ImageRunConfig) -> ContainerConfig:
    """Return an image's config as the API shows it, with all fields of a container config."""
    values = msgspec.structs.asdict(config)
    if config.Healthcheck is not None:
        values["Healthcheck"] = HealthConfig(**msgspec.structs.asdict(config.Healthcheck))
    return ContainerConfig(**values)


def _choose_comment(image: Image) -> str:
    """Return the image's comment, else that of its last step, where import and commit put it."""
    if image.spec.comment or not image.spec.history:
        return image.spec.comment
    return image.spec.history[-1].comment


def _parse_seconds(created: str | None) -> int:
    """Parse an RFC 3339 time to Unix seconds; return 0 if it is missing or invalid."""
    try:
        return gotime.parse_ns(created or "") // NANOS
    except ValueError:
        return 0
