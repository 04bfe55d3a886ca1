"""POST /images/prune: remove unused dangling images, or all unused images.

Some unused images are retained: see prune_exclusions.py. An image that only the trash needs is
removed, and the trash keeps a copy.
"""

from collections.abc import Sequence

from sampan.engine.images.events import ImageEvents
from sampan.engine.images.listing import compile_filters
from sampan.engine.images.prune_exclusions import PruneExclusions
from sampan.engine.images.remove import ImageRemover, RemovalReport
from sampan.engine.images.users import ImageUsers
from sampan.errors import Conflict, NotFound
from sampan.lib.ids import shorten_id
from sampan.store.images import Image
from sampan.store.storage import StoreUser
from sampan.wire.filters import Filters
from sampan.wire.images import ImagesPruned

FILTERS = ("dangling", "label", "label!", "until")
BATCH_SIZE = 32  # images in one commit: it must fit into the log's reserve, as in store/gc.py


class ImagePruner(StoreUser, kw_only=True):
    remover: ImageRemover
    exclusions: PruneExclusions
    users: ImageUsers
    events: ImageEvents

    async def prune(self, filters: Filters | None = None) -> ImagesPruned:
        """Remove matching unused images, collect garbage and publish the "prune" event.

        Only untagged images match, unless `dangling=false`. Parents that become unused are removed
        too. Skips retained images and images with conflicts. Raises InvalidArgument for a bad
        filter.
        """
        filters = filters or Filters()
        filters.check_keys(FILTERS)
        dangling = filters.get_boolean("dangling", default=True)
        matches = compile_filters(self.images, filters)
        total = RemovalReport()
        retained = await self.exclusions.list_all()
        previous_count = -1
        while previous_count < len(total.records):  # removing a child can make its parent prunable
            previous_count = len(total.records)
            # The other platforms of an image are removed together with that image.
            secondary_ids = await self.workers.run(self.images.root_manifests.list_secondary_images)
            excluded = retained | secondary_ids
            images = await self.workers.run(self.images.list)
            candidates = [image for image in images if image.id not in excluded and matches(image)]
            for start in range(0, len(candidates), BATCH_SIZE):
                await self._remove_batch(
                    candidates[start : start + BATCH_SIZE], total, dangling=dangling
                )
        await self.workers.run(self.remover.garbage.collect, None)
        self.events.publish_prune(total.freed_bytes)
        return ImagesPruned(ImagesDeleted=total.records or None, SpaceReclaimed=total.freed_bytes)

    async def list_prunable(self, filters: Filters, removed_ids: set[str]) -> list[str]:
        """Return the tags, or else ids, that a prune would remove.

        The containers in `removed_ids` count as already removed.
        """
        filters.check_keys(FILTERS)
        matches = compile_filters(self.images, filters)
        images = await self.workers.run(self.images.list)
        excluded = await self.exclusions.list_all()
        excluded |= await self.workers.run(self.images.root_manifests.list_secondary_images)
        unused = [
            image
            for image in images
            if image.id not in excluded and matches(image)
            if all(user.container_id in removed_ids for user in self.users.list_users(image.id))
        ]
        dangling = filters.get_boolean("dangling", default=True)
        return await self.workers.run(self._list_prunable_names, unused, dangling)

    def _list_prunable_names(self, unused: Sequence[Image], dangling: bool) -> list[str]:
        """Return the sorted tags, then the sorted short ids of untagged images, to be pruned.

        With `dangling`, tagged images remain. An untagged image remains if one of its children
        does.
        """
        tags = {
            image.id: [name.familiar for name in self.images.list_names(image.id) if name.tag]
            for image in unused
        }
        prunable = {key for key in tags if not (dangling and tags[key])}
        names = [name for key in prunable for name in tags[key]]
        children = {key: {child.id for child in self.images.list_children(key)} for key in prunable}
        while parents := {key for key in prunable if not children[key] <= prunable}:
            prunable -= parents
        return sorted(names) + sorted(shorten_id(key) for key in prunable if not tags[key])

    async def _remove_batch(
        self, images: Sequence[Image], total: RemovalReport, *, dangling: bool
    ) -> None:
        """Remove the images in bulk where possible, else name by name, adding to `total`."""
        while images := await self.remover.remove_batch(images, total, untagged=dangling):
            for name in await self.workers.run(self._list_names_to_remove, images[0], dangling):
                await self._remove(name, total)
            images = images[1:]

    def _list_names_to_remove(self, image: Image, dangling: bool) -> list[str]:
        """List the names, or the id, whose removal prunes the image; [] if it must remain."""
        references = self.images.list_names(image.id)
        if dangling and any(reference.tag is not None for reference in references):
            return []
        if not references:
            return [] if self.images.has_children(image.id) else [image.id]
        return [str(reference) for reference in references]

    async def _remove(self, name: str, total: RemovalReport) -> None:
        """Remove an image name and add the outcome to `total`; skip it if in use or gone."""
        try:
            removal = await self.remover.remove_without_gc(name, force=False, no_prune=True)
        except (Conflict, NotFound):  # now in use, or removed with an earlier image
            return
        total.records += removal.records
        total.freed_bytes += removal.freed_bytes
