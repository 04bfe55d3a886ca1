"""Find what a backup saves, and group it by what must be saved as of one moment."""

import os
import re
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from sampan.backup.model import SAVE_LABEL, BackupIndex, Json, SavedGroup, SavedTree, get_label
from sampan.client.api import Client
from sampan.takeover.bodies import name_container
from sampan.takeover.inventory import (
    explain_unmovable_container,
    explain_unmovable_network,
    has_own_folder,
)
from sampan.volumes.model import ANONYMOUS_LABEL

PROJECT = "com.docker.compose.project"
_WORD = re.compile(r"[\w./@+-]+")


def inspect_containers(client: Client) -> list[Json]:
    listed = client.get("/containers/json", [("all", "1")])
    return [found for one in listed if (found := client.find(f"/containers/{one['Id']}/json"))]


def plan_index(client: Client, containers: Sequence[Json]) -> BackupIndex:
    """Return the index of a backup of the engine, still without snapshots."""
    users = [
        (mount.get("Name"), one["HostConfig"]) for one in containers for mount in one["Mounts"]
    ]
    lasting = {name for name, host in users if not host.get("AutoRemove")}
    passing = {name for name, _ in users} - lasting  # anonymous ones end with their containers
    volumes = [
        one
        for one in client.get("/volumes").get("Volumes") or []
        if (one.get("Labels") or {}).get(SAVE_LABEL) != "false"
        and not (one["Name"] in passing and ANONYMOUS_LABEL in (one.get("Labels") or {}))
    ]
    info = client.get("/info")
    root = Path(info["DockerRootDir"]).resolve()
    saved = [
        one
        for one in containers
        if not explain_unmovable_container(one) and get_label(one, SAVE_LABEL) != "false"
    ]
    return BackupIndex(
        groups=_make_groups(saved, volumes, lambda one: _find_project_files(client, one, root)),
        volumes=volumes,
        networks=[one for one in client.get("/networks") if not explain_unmovable_network(one)],
        default_runtime=info.get("DefaultRuntime") or "",
    )


def _make_groups(
    containers: list[Json], volumes: list[Json], find_files: Callable[[Json], list[Path]]
) -> list[SavedGroup]:
    """Join containers and trees that share a project, or a container and the trees that it uses."""
    groups: dict[str, SavedGroup] = {}

    def find_group(project: str, name: str) -> SavedGroup:
        key = f"project {project}" if project else name
        return groups.setdefault(key, SavedGroup(name=key))

    for volume in filter(has_own_folder, volumes):
        name, path = volume["Name"], volume["Mountpoint"]
        group = find_group((volume.get("Labels") or {}).get(PROJECT, ""), f"volume {name}")
        group.trees.append(SavedTree(path=path, stored=os.path.realpath(path), volume=name))
    files: dict[Path, SavedGroup] = {}
    for one in containers:
        group = find_group(get_label(one, PROJECT), f"container {name_container(one)}")
        group.containers.append(one)
        files |= dict.fromkeys(find_files(one), group)
    for file, group in files.items():
        if not any(parent in files for parent in file.parents):
            group.trees.append(SavedTree(path=str(file), stored=os.path.realpath(file)))
    joined: list[SavedGroup] = []
    for group in groups.values():
        for other in [one for one in joined if _share_files(one, group)]:
            joined.remove(other)
            group.name = other.name if other.name.startswith("project") else group.name
            group.containers += other.containers
            group.trees += other.trees
        joined.append(group)
    return joined


def _share_files(one: SavedGroup, other: SavedGroup) -> bool:
    return any(
        find_tree(mount, second.trees)
        for first, second in ((one, other), (other, one))
        for container in first.containers
        for mount in container["Mounts"]
    )


def _find_project_files(client: Client, container: Json, data_root: Path) -> list[Path]:
    """Return the files of the container's project; labels that come from its image name none."""
    labels = container["Config"].get("Labels") or {}
    if f"{PROJECT}.working_dir" not in labels:
        return []
    image = client.find(f"/images/{container['Image']}/json") or {}
    inherited = (image.get("Config") or {}).get("Labels") or {}
    own = {name: value for name, value in labels.items() if inherited.get(name) != value}
    found = _list_project_files(own, container["Mounts"])
    return [path for path in found if not data_root.is_relative_to(os.path.realpath(path))]


def _list_project_files(labels: dict[str, str], mounts: list[Json]) -> Iterator[Path]:
    """Yield the container's Compose files, and from the project's folder the files that those
    name, `.env`, and the sources of bind mounts.
    """
    folder = Path(labels.get(f"{PROJECT}.working_dir", ""))
    if not folder.is_absolute():
        return
    named = [Path(one["Source"]) for one in mounts if one["Type"] == "bind"]
    found = [path for path in named if os.path.isdir(path)]  # noqa: PTH112 - never raises
    for label in ("config_files", "environment_file"):
        for file in map(Path, labels.get(f"{PROJECT}.{label}", "").split(",")):
            if file.is_absolute() and file.is_file():
                yield file
                words = {".env", *_WORD.findall(file.read_text(errors="replace"))}
                named += [Path(os.path.normpath(folder / word)) for word in words]
    found += [path for path in named if os.path.isfile(path)]  # noqa: PTH113
    if folder.name:  # below / lie /proc and /sys
        yield from (path for path in found if path.is_relative_to(folder))


def find_tree(mount: Json, trees: Sequence[SavedTree]) -> SavedTree | None:
    """Return the tree that holds the files of a container's mount."""
    source = f"{mount.get('Source')}/"
    return next((tree for tree in trees if source.startswith(f"{tree.path}/")), None)


def is_writer(container: Json, trees: Sequence[SavedTree]) -> bool:
    return any(mount.get("RW") and find_tree(mount, trees) for mount in container["Mounts"])
