"""Events about images. The actor is the image's id, or for pull and push the name."""

from sampan.engine.events import EventLog
from sampan.oci.digest import Digest
from sampan.oci.reference import Reference
from sampan.store.images import Image


class ImageEvents:
    """Publishes events with Docker's attributes: the image's labels, and `name`."""

    def __init__(self, log: EventLog) -> None:
        self._log = log

    def publish_named(self, action: str, image: Image, name: str) -> None:
        """Publish create, tag, untag, import, load or save for an image."""
        labels = image.spec.config.Labels or {}
        self._log.publish("image", action, image.id, {**labels, "name": name})

    def publish_transfer(self, action: str, reference: Reference, image: Image | None) -> None:
        """Publish pull or push; the actor is the reference, and `name` is it without a tag."""
        labels = (image.spec.config.Labels or {}) if image is not None else {}
        attributes = {**labels, "name": reference.familiar_name}
        self._log.publish("image", action, reference.familiar, attributes)

    def publish_delete(self, image: Digest) -> None:
        """Publish an image's "delete" event."""
        self._log.publish("image", "delete", image, {"name": image})

    def publish_prune(self, reclaimed_bytes: int) -> None:
        """Publish the "prune" event with the number of bytes reclaimed."""
        self._log.publish("image", "prune", "", {"reclaimed": str(reclaimed_bytes)})
