"""Choose the image id that a service's tasks run when a manager supplies the image. Pure.

An image that no registry has can't be pinned by digest, so the manager that receives a deploy
stores the id of its local image in `ContainerSpec.ImageID`. The id is part of the task template: a
new id replaces the tasks, and a rollback restores the previous id. Clients can't set it.
"""

from collections.abc import Awaitable, Callable, Iterable

from msgspec import Struct
from msgspec.structs import replace

from sampan.swarm.model import Task
from sampan.swarm.orchestrator.tasks import is_desired
from sampan.wire.services import ServiceContainer, ServiceSpec

STACK_LABEL = "com.docker.stack.namespace"


class ManagerImage(Struct, frozen=True, kw_only=True):
    """The manager's local image with a service's image name.

    `is_in_registry` is true if it was pulled or pushed under that name.
    """

    id: str
    created_ns: int
    is_in_registry: bool


FindImage = Callable[[str], Awaitable[ManagerImage | None]]


def implies_refresh(stored: ServiceSpec, request: ServiceSpec, *, has_credentials: bool) -> bool:
    """Return whether a request of Docker's client, which can't say so, asks for an image lookup.

    - `stack deploy` writes a new spec. It has no `Runtime`, which every stored spec has.
    - `service update --image` with an unchanged name sends the stored spec. So does `service scale`
      with an unchanged count, but only `service update` says which registry credentials to use.
    """
    if STACK_LABEL in (request.Labels or {}) and not request.TaskTemplate.Runtime:
        return True
    return has_credentials and with_image_id(request, get_container(stored).ImageID) == stored


def set_initial_image_id(spec: ServiceSpec, image: ManagerImage | None) -> ServiceSpec:
    """Return the spec with the local image's id, or with none if a registry has the image.

    Used for a new service, and when the image name changes.
    """
    return with_image_id(spec, image.id if image and not image.is_in_registry else "")


def update_image_id(
    stored: ServiceSpec,
    requested: ServiceSpec,
    image: ManagerImage | None,
    tasks: Iterable[Task],
    *,
    refresh: bool,
) -> ServiceSpec:
    """Return the requested spec with the image id that it gets in an update.

    The stored id is kept unless the image name changes, or a local `image` exists and the update is
    forced or `refresh` is set. A service without an id also gets none if its template is unchanged
    and its tasks are all newer than the image.
    """
    stored_container = get_container(stored)
    if get_container(requested).Image != stored_container.Image:
        return set_initial_image_id(requested, image)
    unchanged = with_image_id(requested, stored_container.ImageID)
    is_forced = requested.TaskTemplate.ForceUpdate != stored.TaskTemplate.ForceUpdate
    if not (refresh or is_forced) or image is None or image.id == stored_container.ImageID:
        return unchanged
    if not stored_container.ImageID and unchanged.TaskTemplate == stored.TaskTemplate:
        # An earlier release stored no id. Recording one must not restart current tasks.
        created_times = [task.created_ns for task in tasks if is_desired(task)]
        if created_times and image.created_ns < min(created_times):
            return unchanged
    return set_initial_image_id(requested, image)


def list_stale_image_warnings(
    stored: ServiceSpec, updated: ServiceSpec, image: ManagerImage | None
) -> list[str]:
    """Return a warning if an update creates tasks from another image than the tag names now.

    Returns [] if the task template is unchanged, has no image id, or the manager has no such image.
    """
    container = get_container(updated)
    if updated.TaskTemplate == stored.TaskTemplate or not container.ImageID:
        return []
    if image is None or image.id == container.ImageID:
        return []
    warning = (
        f"image {container.Image} has changed on this manager, but service {updated.Name} keeps "
        "the deployed image: use `service update --force` to roll out the new image"
    )
    return [warning]


def get_container(spec: ServiceSpec) -> ServiceContainer:
    """Return the spec's container, or an empty one if it has none."""
    return spec.TaskTemplate.ContainerSpec or ServiceContainer()


def with_image_id(spec: ServiceSpec, image_id: str) -> ServiceSpec:
    container = replace(get_container(spec), ImageID=image_id)
    return replace(spec, TaskTemplate=replace(spec.TaskTemplate, ContainerSpec=container))
