"""Finds the containers, networks, volumes and images of a project on the engine.

Networks and volumes are found by name, since another tool may have created them; containers by
their labels. Nothing here changes or decides anything.
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import partial
from typing import Any

from sampan.compose.api import EngineApi, Json
from sampan.compose.apply.parallel import gather
from sampan.compose.model import labels as names
from sampan.compose.model.model import Project
from sampan.errors import Conflict
from sampan.lib.records import LightRecord
from sampan.wire.extensions.stack_labels import ATOMIC_TASK
from sampan.wire.projects.commands import format_discard_command

RUNNING = "running"


class ObservedContainer(LightRecord, frozen=True, kw_only=True):
    """One container of the project; `networks` are ids, `volumes` names of mounted volumes."""

    id: str
    name: str
    service: str
    number: int = 0
    oneoff: bool = False
    state: str = ""
    status: str = ""
    config_hash: str = ""
    image: str = ""
    image_label: str = ""
    reference: str = ""  # the image reference that the container was created with
    networks: frozenset[str] = frozenset()
    network_names: frozenset[str] = frozenset()
    volumes: frozenset[str] = frozenset()
    labels: Mapping[str, str] = {}

    @property
    def is_running(self) -> bool:
        return self.state == RUNNING

    @property
    def is_alive(self) -> bool:
        """Return whether the container is not stopped; paused and restarting count as alive."""
        return self.state not in {"created", "exited", "dead"}

    @property
    def is_job_run(self) -> bool:
        """Return whether it is a run of a scheduled job, which only the engine may start."""
        return names.JOB_RUN in self.labels

    @property
    def short_name(self) -> str:
        """Return the name without the project, used as the log prefix."""
        return strip_project(self.name, self.labels.get(names.PROJECT, ""))


def strip_project(name: str, project: str) -> str:
    """Return a container's name without the project and its separator, `-` or Compose 1's `_`."""
    return name.removeprefix(f"{project}-").removeprefix(f"{project}_")


class ObservedNetwork(LightRecord, frozen=True, kw_only=True):
    name: str
    id: str
    labels: Mapping[str, str]
    containers: frozenset[str] = frozenset()


class ObservedVolume(LightRecord, frozen=True, kw_only=True):
    name: str
    labels: Mapping[str, str]


class ObservedImage(LightRecord, frozen=True, kw_only=True):
    """An image; `volumes` are the paths that it declares as volumes."""

    id: str
    created: str = ""
    platform: str = ""
    volumes: frozenset[str] = frozenset()
    pulled: str = ""


class ObservedProject(LightRecord, frozen=True, kw_only=True):
    """A project's objects: networks and volumes by real name, images by requested reference."""

    containers: tuple[ObservedContainer, ...] = ()
    networks: Mapping[str, ObservedNetwork] = {}
    volumes: Mapping[str, ObservedVolume] = {}
    images: Mapping[str, ObservedImage] = {}
    injected_digests: Mapping[str, Mapping[str, str]] = {}  # by container and path
    # By container, mounts of files that were replaced.
    stale_mounts: Mapping[str, Sequence[str]] = {}
    updating: frozenset[str] = frozenset()  # the containers that another command is replacing
    has_file_info: bool = False  # the engine reported which paths are missing on its host
    warnings: tuple[str, ...] = ()  # about files that aren't uploaded

    def list_replicas(self, service: str) -> list[ObservedContainer]:
        """Return a service's containers without one-off ones, lowest number first."""
        containers = [c for c in self.containers if c.service == service and not c.oneoff]
        return sorted(containers, key=lambda container: container.number)


def read_container(summary: Json) -> ObservedContainer:
    """Parse one entry of the engine's container list; hook containers count as one-off."""
    labels = summary.get("Labels") or {}
    endpoints = (summary.get("NetworkSettings") or {}).get("Networks") or {}
    mounts = summary.get("Mounts") or ()
    number = labels.get(names.NUMBER, "")
    container_names = [str(name).removeprefix("/") for name in summary.get("Names") or ()]
    return ObservedContainer(
        id=summary["Id"],
        name=next((name for name in container_names if "/" not in name), ""),
        service=labels.get(names.SERVICE, ""),
        number=int(number) if number.isdecimal() else 0,
        oneoff=labels.get(names.ONEOFF, "").lower() == "true" or names.HOOK in labels,
        state=summary.get("State", ""),
        status=summary.get("Status", ""),
        config_hash=labels.get(names.CONFIG_HASH, ""),
        image=summary.get("ImageID", ""),
        image_label=labels.get(names.IMAGE, ""),
        reference=summary.get("Image", ""),
        network_names=frozenset(endpoints),
        networks=frozenset(str(endpoint.get("NetworkID") or "") for endpoint in endpoints.values()),
        volumes=frozenset(str(mount.get("Name") or "") for mount in mounts),
        labels=labels,
    )


def list_containers(
    api: EngineApi, project: str, *, oneoff: bool = False, all_states: bool = True
) -> tuple[ObservedContainer, ...]:
    """Return the project's containers by service and number; one-off ones only with `oneoff`."""
    label_filters = [f"{names.PROJECT}={project}"]
    if not oneoff:
        label_filters.append(f"{names.ONEOFF}=False")
    listed = map(read_container, api.list_containers(label_filters, all_states=all_states))
    # A stack's tasks inherit the project's label from the images that were built for them.
    containers = [container for container in listed if ATOMIC_TASK not in container.labels]
    return tuple(
        sorted(
            containers, key=lambda container: (container.service, container.number, container.name)
        )
    )


def read_network(network: Json) -> ObservedNetwork:
    return ObservedNetwork(
        name=network["Name"],
        id=network["Id"],
        labels=network.get("Labels") or {},
        containers=frozenset(network.get("Containers") or {}),
    )


def read_volume(volume: Json) -> ObservedVolume:
    return ObservedVolume(name=volume["Name"], labels=volume.get("Labels") or {})


def read_image(image: Json) -> ObservedImage:
    variant = image.get("Variant") or ""
    platform = f"{image.get('Os', '')}/{image.get('Architecture', '')}"
    return ObservedImage(
        id=image["Id"],
        created=image.get("Created") or "",
        platform=f"{platform}/{variant}" if variant else platform,
        volumes=frozenset((image.get("Config") or {}).get("Volumes") or ()),
        pulled=(image.get("Metadata") or {}).get("LastTagTime") or "",
    )


def observe_images(api: EngineApi, references: Iterable[str]) -> dict[str, ObservedImage]:
    """Return the images that exist on the engine, by reference."""
    unique = list(dict.fromkeys(references))
    inspected = gather([partial(api.find_image, reference) for reference in unique])
    return {
        reference: read_image(image)
        for reference, image in zip(unique, inspected, strict=True)
        if image is not None
    }


def observe(api: EngineApi, project: Project, images: Sequence[str]) -> ObservedProject:
    """Fetch, in parallel, the project's containers, networks, volumes, images and updates.

    Includes one-off containers and omits missing objects. `observe_files` fills in the fields about
    files.
    """
    requests: list[Callable[[], Any]] = [
        lambda: [api.find_network(network.name) for network in project.networks.values()],
        lambda: [api.find_volume(volume.name) for volume in project.volumes.values()],
        lambda: list_containers(api, project.name, oneoff=True),
        lambda: observe_images(api, images),
        lambda: api.list_updating(project.name),
    ]
    networks, volumes, containers, local_images, updating = gather(requests)
    return ObservedProject(
        containers=containers,
        networks={item["Name"]: read_network(item) for item in networks if item},
        volumes={item["Name"]: read_volume(item) for item in volumes if item},
        images=local_images,
        updating=frozenset(updating),
    )


def check_migrations_finished(
    containers: Iterable[ObservedContainer], awaited: Collection[str]
) -> None:
    """Raise Conflict while a hook or an `awaited` service runs: a change would interrupt it."""
    for container in containers:
        is_awaited = container.service in awaited and not container.oneoff
        if container.state == RUNNING and (is_awaited or names.HOOK in container.labels):
            project = container.labels.get(names.PROJECT, "")
            raise Conflict(
                f"{container.name} is still running, and a service is waiting for it to complete: "
                "try again after it exits",
                hint=f"if it hangs: sampan stop {container.name}, "
                f"or {format_discard_command(project)}",
            )
