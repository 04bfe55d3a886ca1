"""List an engine's objects through its API, and explain why some can't be migrated."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from ipaddress import ip_network

import msgspec

from sampan.client.api import Client
from sampan.client.errors import EngineError
from sampan.client.exchange import quote
from sampan.linux.idmap import IdMap
from sampan.runtime.subids import resolve_ids_for_root
from sampan.takeover.bodies import Json, get_container_name

_TASK_NAME_LABEL = "com.docker.swarm.task.name"  # an image that was made from a task has it too
PREDEFINED_NETWORKS = frozenset({"bridge", "host", "none", "docker_gwbridge", "ingress"})
_SUPPORTED_DRIVERS = frozenset({"bridge", "macvlan", "ipvlan"})


class ImageItem(msgspec.Struct, frozen=True):
    """An image to migrate. `tags` is empty if only a container refers to it.

    `container` is the ID of a container with the image's files, if the engine has lost the image,
    as Docker 29 does when the last tag moves to another image.
    """

    id: str
    tags: list[str]
    size: int
    container: str = ""


class Inventory(msgspec.Struct, frozen=True, kw_only=True):
    """An engine's objects; networks, volumes and containers are as the API shows them.

    `sizes` has the bytes of volumes (by name) and of containers' changes (by id). `ids` is the
    mapping by which `userns-remap` has shifted the owners of its files. `uses_systemd_driver` says
    that the engine uses the systemd cgroup driver.
    """

    images: list[ImageItem]
    networks: list[Json]
    volumes: list[Json]
    containers: list[Json]
    sizes: dict[str, int]
    default_runtime: str = ""
    ids: IdMap | None = None
    uses_systemd_driver: bool = msgspec.field(name="by_systemd", default=False)

    @property
    def running(self) -> list[Json]:
        return [container for container in self.containers if container["State"].get("Running")]


@contextmanager
def ignore_statuses(*statuses: int) -> Iterator[None]:
    """Suppress the engine's errors that have one of these HTTP statuses."""
    try:
        yield
    except EngineError as error:
        if error.status not in statuses:
            raise


def read_inventory(client: Client) -> Inventory:
    """Ask the engine for all its objects, except untagged images that no container uses.

    Includes the sizes, and the containers' images that the engine doesn't list or has lost. Raises
    EngineError and Unavailable.
    """
    usage = client.get("/system/df")
    summaries = client.get("/containers/json", [("all", "1")])
    containers = [
        client.get(f"/containers/{quote(container['Id'])}/json") for container in summaries
    ]
    used = {container["Image"] for container in containers}
    sizes = {
        container["Id"]: container.get("SizeRw") or 0 for container in usage.get("Containers") or []
    }
    for volume in usage.get("Volumes") or []:
        sizes[volume["Name"]] = max((volume.get("UsageData") or {}).get("Size") or 0, 0)
    images = []
    for image in client.get("/images/json"):
        tags = [tag for tag in image.get("RepoTags") or [] if tag != "<none>:<none>"]
        if tags or image["Id"] in used:
            images.append(ImageItem(image["Id"], tags, image["Size"]))
    images += _find_unlisted(client, containers, {image.id for image in images})
    info = client.get("/info")
    return Inventory(
        images=images,
        networks=client.get("/networks"),
        volumes=client.get("/volumes").get("Volumes") or [],
        containers=containers,
        sizes=sizes,
        default_runtime=info.get("DefaultRuntime") or "",
        ids=find_userns_remap(info),
        uses_systemd_driver=info.get("CgroupDriver") == "systemd"
        and info.get("CgroupVersion") == "2",
    )


def find_userns_remap(info: Json) -> IdMap | None:
    """Return the mapping of file owners if `info` is of a dockerd with `userns-remap`.

    Such a dockerd names its data directory after the containers' root and stores files with the
    host's ids; Sampan stores them with the containers' ids.
    """
    if "name=userns" not in (info.get("SecurityOptions") or ()):
        return None
    uid, dot, gid = info["DockerRootDir"].rpartition("/")[2].partition(".")
    if not (dot and uid.isdecimal() and gid.isdecimal()):
        return None
    return resolve_ids_for_root(int(uid), int(gid))


def _find_unlisted(
    client: Client, containers: Sequence[Json], listed_ids: set[str]
) -> Iterator[ImageItem]:
    """Yield the containers' images that aren't in `listed_ids`, and add their IDs to it.

    These are parent images and lost images. Skips containers that can't be migrated.
    """
    for container in containers:
        image_id = container["Image"]
        if image_id in listed_ids or explain_unmovable_container(container):
            continue
        listed_ids.add(image_id)
        if image := client.find(f"/images/{image_id}/json"):
            yield ImageItem(image_id, [], image["Size"])
        else:
            yield ImageItem(image_id, [], 0, container["Id"])


def find_bip(networks: Sequence[Json]) -> str:
    """Return the default bridge's IPv4 gateway as ADDRESS/PREFIX; "" if there is none.

    A pool without a gateway gives its first address.
    """
    for network in networks:
        if network["Name"] == "bridge":
            for pool in (network.get("IPAM") or {}).get("Config") or []:
                subnet = ip_network(pool["Subnet"])
                if subnet.version == 4:
                    return f"{pool.get('Gateway') or subnet[1]}/{subnet.prefixlen}"
    return ""


def explain_unmovable_network(network: Json) -> str:
    """Return why the network can't move (predefined, swarm, unknown driver); "" if it can."""
    if network["Name"] in PREDEFINED_NETWORKS:
        return "every engine creates its own"
    if network.get("Scope") == "swarm":
        return "it belongs to a swarm"
    if network["Driver"] not in _SUPPORTED_DRIVERS:
        return f"no driver {network['Driver']}"
    return ""


def explain_unmovable_volume(volume: Json) -> str:
    """Return why the volume can't move (its driver isn't `local`); "" if it can."""
    return "" if volume["Driver"] == "local" else f"no driver {volume['Driver']}"


def explain_unmovable_container(container: Json) -> str:
    """Return why the container can't move (a swarm task, or `--rm`); "" if it can."""
    if (container["Config"].get("Labels") or {}).get(_TASK_NAME_LABEL) == get_container_name(
        container
    ):
        return "it is a task of a swarm"
    if container["HostConfig"].get("AutoRemove"):
        return "started with --rm: it is removed when its engine stops"
    return ""


def has_local_data(volume: Json) -> bool:
    """Return whether the engine stores the volume's files instead of mounting them."""
    return not (volume.get("Options") or {}).get("device")
