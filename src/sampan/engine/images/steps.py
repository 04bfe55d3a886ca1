"""Images that are only steps of builds: the build cache's, not the user's.

A build's result is known by its name, by one that it had, or by the note that the cache keeps of it
(builder/cache/records.py). What `commit` made says from which container.
"""

from collections.abc import Iterable, Iterator
from contextlib import suppress

import msgspec

from sampan.oci.digest import Digest
from sampan.store.images import Image
from sampan.store.metadata import Documents

RESULT = "result:"  # begins the id of such a note


class _Entry(msgspec.Struct, frozen=True):
    """The image of one entry of the build cache."""

    image: Digest


class BuildSteps(msgspec.Struct, frozen=True):
    """`cache` has the documents of the build cache."""

    cache: Documents

    def among(self, images: Iterable[Image]) -> set[Digest]:
        """Return the ids of the images that are only steps of builds. Blocks."""
        found = {
            image.id
            for image in images
            if image.built_here and image.tagged_ns <= 0 and not image.spec.container
        }
        if not found:
            return found
        return found - {key.removeprefix(RESULT) for key in self.cache.identifiers(RESULT)}

    def cached(self, images: Iterable[Image]) -> set[Digest]:
        """Return the ids of the steps among the images that the build cache still has. Blocks."""
        found = self.among(images)
        return found & set(self._list_cached_images()) if found else found

    def _list_cached_images(self) -> Iterator[Digest]:
        for key, body in self.cache.all():
            if ":" not in key:  # the others are notes
                with suppress(msgspec.MsgspecError):
                    yield msgspec.json.decode(body, type=_Entry).image
