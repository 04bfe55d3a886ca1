"""Images that a prune retains although no container uses them.

Intermediate build images are retained while the build cache has them; `builder prune` removes them.
The image of a job is retained while the job exists. For rollbacks, the images replaced by each
project's last change are always retained, and those of earlier changes up to a size limit.
"""

from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress

from sampan.engine.images.users import ImageUsers
from sampan.errors import InvalidArgument, NotFound
from sampan.store.storage import StoreUser


class PruneExclusions(StoreUser, kw_only=True):
    """The first three callables block; the others are called on the event loop."""

    users: ImageUsers
    measure_max_bytes: Callable[[], int] = int
    list_cached: Callable[[], Iterable[str]] = tuple  # ids
    list_job_images: Callable[[], Iterable[str]] = tuple  # names
    # Names and ids that its services need later.
    list_swarm_images: Callable[[], Iterable[str]] = tuple
    map_replaced: Callable[[], Mapping[str, int]] = dict  # age in changes, by image ID

    async def list_all(self) -> set[str]:
        """Return the ids of all retained images, including cached build steps."""
        return await self.list_needed() | await self.workers.run(self._list_build_steps)

    async def list_needed(self) -> set[str]:
        """Return the ids of the images that jobs, swarm services and rollbacks need."""
        inputs = self.list_swarm_images(), self.map_replaced(), self.users.list_used()
        return await self.workers.run(self._select_retained, *inputs)

    def _list_build_steps(self) -> set[str]:
        """Return the ids of the build cache's images that no listing shows. Blocks."""
        return set(self.list_cached()) - self.images.uses.list_visible()

    def _select_retained(
        self, names: Iterable[str], replaced: Mapping[str, int], in_use: set[str]
    ) -> set[str]:
        """Return the ids of the images to retain for `names`, jobs and rollbacks.

        Older rollback images are added newest first if they fit the size limit. Data shared with
        retained images or with containers' images (`in_use`) does not count.
        """
        retained = {image for image, age in replaced.items() if not age}
        for name in (*names, *self.list_job_images()):
            with suppress(NotFound, InvalidArgument):
                retained |= self.images.resolve_all_platforms(name)
        counted = self.images.uses.list_parts(retained | in_use)
        remaining_bytes = self.measure_max_bytes()
        for image in sorted(replaced, key=replaced.__getitem__):
            parts = self.images.uses.list_parts([image]) - counted
            if (size_bytes := sum(map(self.measure_part, parts))) <= remaining_bytes:
                retained.add(image)
                counted |= parts
                remaining_bytes -= size_bytes
        return retained
