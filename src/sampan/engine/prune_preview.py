"""`prune --dry-run`: list what prunes would remove, and remove nothing."""

from collections.abc import Collection

from sampan.engine.containers.run.remove import Remover
from sampan.engine.images.prune import ImagePruner
from sampan.engine.networks import LocalNetworks
from sampan.engine.volumes import Volumes
from sampan.lib.structs import BaseComponent
from sampan.wire.filters import Filters


class PrunePreview(BaseComponent, kw_only=True):
    containers: Remover
    networks: LocalNetworks
    volumes: Volumes
    images: ImagePruner

    async def list_names(
        self, kinds: Collection[str], filters: Filters, *, all_images: bool
    ) -> dict[str, list[str]]:
        """Return the names that a prune would remove, by kind; containers count as pruned first.

        The kinds are "containers", "networks", "volumes" and "images"; others are ignored. Without
        `all_images`, only dangling images are listed.
        """
        names: dict[str, list[str]] = {}
        removed_ids: set[str] = set()
        if "containers" in kinds:
            prunable = self.containers.list_prunable(filters)
            names["containers"] = [container.name for container in prunable]
            removed_ids = {container.id for container in prunable}
        if "networks" in kinds:
            networks = await self.networks.list_prunable(filters)
            names["networks"] = [
                network.name for network in networks if await self.networks.is_dangling(network)
            ]
        if "volumes" in kinds:
            volumes = await self.volumes.list_prunable(filters, removed_ids)
            names["volumes"] = [volume.name for volume in volumes]
        if "images" in kinds:
            image_filters = Filters({**filters.values, "dangling": (str(not all_images).lower(),)})
            names["images"] = await self.images.list_prunable(image_filters, removed_ids)
        return names
