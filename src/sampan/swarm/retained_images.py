"""List the images that no registry has, which every manager must therefore keep. Pure."""

from sampan.swarm.control.image_ids import get_container
from sampan.swarm.model import Service
from sampan.swarm.releases.history import list_images
from sampan.swarm.store.tables import Tables
from sampan.swarm.task_settings import is_atomic


def list_retained_images(tables: Tables) -> dict[str, str]:
    """Map the image IDs of services and their previous versions to the tag for a copy, or to "".

    The current versions come first. Only those have a tag, unless the service is atomic.
    """
    images: dict[str, str] = {}
    for service in tables.all(Service):
        container = get_container(service.spec)
        images.setdefault(container.ImageID, "" if is_atomic(service) else container.Image)
    for service in tables.all(Service):
        if service.previous_spec:
            images.setdefault(get_container(service.previous_spec).ImageID, "")
    for image_id in list_images(tables):
        images.setdefault(image_id, "")
    images.pop("", None)
    return images
