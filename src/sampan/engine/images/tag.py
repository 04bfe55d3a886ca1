"""POST /images/{name}/tag: add a tag to an image."""

from functools import partial

from sampan.engine.images.events import ImageEvents
from sampan.errors import InvalidArgument
from sampan.lib.concurrency.workers import Workers
from sampan.oci.digest import Digest
from sampan.oci.reference import Reference, parse_reference
from sampan.store.images import Image, ImageStore


class Tagger:
    def __init__(self, *, images: ImageStore, events: ImageEvents, workers: Workers) -> None:
        self._images = images
        self._events = events
        self._workers = workers

    async def tag(self, source: str, repo: str, tag: str = "") -> None:
        """Tag an image, moving the tag if it exists. Raises NoSuchImage, InvalidArgument."""
        named_image = await self._workers.run(self._images.resolve_named, source)
        await self.apply_tag(
            named_image.image, parse_new_name(repo, tag), top=named_image.root_digest
        )

    async def apply_tag(
        self, image: Image, reference: Reference, *, top: Digest | None = None
    ) -> Image | None:
        """Point `reference` at an image and its root manifest `top`, and publish "tag".

        Returns the image that previously had the name, if any.
        """
        tag = partial(self._images.tag, root_digest=top)
        previous = await self._workers.run(tag, reference, image.id)
        self._events.publish_named("tag", image, reference.familiar)
        return None if previous is None else await self._workers.run(self._images.get, previous)


def parse_new_name(repo: str, tag: str = "") -> Reference:
    """Parse a new image name; `tag` overrides the one in `repo`, and the default is `latest`.

    Raises InvalidArgument for an invalid name, a digest, or the name `sha256`.
    """
    reference = parse_reference(repo)
    if reference.digest is not None:
        raise InvalidArgument("refusing to create a tag with a digest reference")
    if tag:
        reference = reference.with_tag(tag)
    if reference.familiar_name == "sha256":
        raise InvalidArgument("refusing to create an ambiguous tag using digest algorithm as name")
    return reference.with_default_tag()
