"""A container with the label `org.sampan.update`, and the keys of its updates. Pure.

The replicas of a Compose service form one *subject*, with one stored history; any other container
is a subject by its name. The subjects of a project that use one repository form a *group*, which is
checked in one task and gets a release together.
"""

from msgspec import Struct

from sampan.engine.auto_updates.rules import UpdateRule, parse_rule
from sampan.engine.containers.record import Container
from sampan.errors import Unsupported
from sampan.lib.ids import shorten_id
from sampan.oci.reference import Reference, parse_reference


class WatchedContainer(Struct, frozen=True):
    container: Container
    reference: Reference  # with a tag, without a digest
    rule: UpdateRule

    @property
    def subject(self) -> str:
        return make_subject_key(self.container.service, self.reference)

    @property
    def group(self) -> str:
        return f"{self.container.history_key} {self.reference.name}"

    def tracks_image(self, image: str) -> bool:
        """Return whether an image's name has this repository, and a tag that the rule allows."""
        name, tag = _split_tag(image)
        is_matched = self.rule.tags is not None and self.rule.tags.fullmatch(tag) is not None
        if tag != self.reference.tag and not is_matched:
            return False
        return parse_reference(name).name == self.reference.name


def make_subject_key(service: str, reference: Reference) -> str:
    return f"{service} {reference.name}"


def read_watched(container: Container, default_window: str) -> WatchedContainer:
    """Read a labelled container's image and rule.

    Raises InvalidArgument for invalid labels, and Unsupported for a task, a one-off container, or
    an image given by ID or digest.
    """
    labels = container.control_labels
    if not container.kind.is_updated:
        raise Unsupported("swarm tasks and one-off containers aren't updated")
    is_id = container.image_name.removeprefix("sha256:") in container.image_id
    if is_id and len(container.image_name) >= len(shorten_id(container.id)):
        raise Unsupported("it was created from an image id, not from a tag")
    reference = parse_reference(container.image_name).with_default_tag()
    if reference.tag is None or reference.digest is not None:
        raise Unsupported("its image is pinned to a digest")
    return WatchedContainer(container, reference, parse_rule(labels, reference.tag, default_window))


def _split_tag(image: str) -> tuple[str, str]:
    """Split an image's name into repository and tag ("latest" by default); a port is no tag."""
    if ":" not in image.rpartition("/")[2]:
        return image, "latest"
    name, _, tag = image.rpartition(":")
    return name, tag
