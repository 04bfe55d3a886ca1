"""Bring back a backup's volumes, project files, images, networks and containers.

Files are restored into the job's folder and then renamed into place, so nothing is half there. What
the engine has already stays as it is: an interrupted restore is simply run again.
"""

import os
import shutil
import subprocess
import time
from collections import defaultdict
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path

import msgspec

from sampan.backup.groups import PROJECT
from sampan.backup.model import BackupIndex, Json, SavedTree, get_label
from sampan.backup.session import BackupSession
from sampan.client.api import encode_filters
from sampan.client.errors import EngineError
from sampan.client.exchange import quote
from sampan.engine.backups.model import BackupRequest
from sampan.errors import Conflict, InvalidArgument, NotFound, Unavailable
from sampan.linux import libc
from sampan.linux.beneath import open_beneath
from sampan.takeover import bodies
from sampan.takeover.containers import remove_container, start_again
from sampan.takeover.images import ensure_tags, find_image_id, load_image
from sampan.takeover.inventory import ImageItem, has_own_folder
from sampan.takeover.recreation import is_leftover_copy
from sampan.volumes.folders import sync_folder

_RESERVE_BYTES = 1 << 30  # of the disk, or a twentieth if that is less, stay free for the engine
_FOLDER = os.O_RDONLY | os.O_DIRECTORY


def fetch_trees(session: BackupSession, trees: Sequence[SavedTree]) -> list[Path]:
    """Restore the trees into the job's folder, and return their places there."""
    root = session.work / "restored"

    def watch() -> None:
        disk = shutil.disk_usage(session.work)
        if disk.free < min(_RESERVE_BYTES, disk.total // 20):
            raise Unavailable(f"no room to restore the files in {session.work}")

    paths = defaultdict(list)
    for tree in trees:
        paths[tree.snapshot].append(tree.stored)
    for snapshot, stored in paths.items():
        session.restic.restore(snapshot, stored, root / snapshot, watch)
    places = [root / tree.snapshot / tree.stored.lstrip("/") for tree in trees]
    for tree, place in zip(trees, places, strict=True):
        if not os.path.lexists(place):
            raise NotFound(f"the backup doesn't have {tree.path}")
    return places


def ensure_image(session: BackupSession, index: BackupIndex, image: str) -> None:
    if image in index.images and not find_image_id(session.client, image):
        archive = session.restic.read_file(index.images[image], "image.tar")
        load_image(session.client, ImageItem(image, [], 0), archive)


def restore_all(session: BackupSession, index: BackupIndex) -> None:
    """Restore all that the engine lacks, and start the containers that were running."""
    client = session.client
    volumes = {one["Name"]: one for one in index.volumes}
    missing = []
    for tree in (tree for group in index.groups for tree in group.trees):
        if _is_present(session, tree):
            session.say(f"Kept {f'volume {tree.volume}' if tree.volume else tree.path}: it exists")
        else:
            missing.append(tree)
    places = _fetch_durably(session, missing)
    for tree, place in zip(missing, places, strict=True):
        path = _create_volume(session, volumes[tree.volume]) if tree.volume else Path(tree.path)
        _move(place, path)
        session.say(f"Restored {f'volume {tree.volume}' if tree.volume else path}")
    for name, volume in volumes.items():  # those on NFS or a device
        if not client.find(f"/volumes/{name}"):
            _create_volume(session, volume)
    for network in index.networks:
        _create_network(session, network)
    _restore_containers(session, index)


def _fetch_durably(session: BackupSession, trees: Sequence[SavedTree]) -> list[Path]:
    places = fetch_trees(session, trees)
    sync_folder(session.work)
    return places


def _is_present(session: BackupSession, tree: SavedTree) -> bool:
    """Return whether the tree exists. An empty, idle volume doesn't count: a kill may leave one."""
    if not tree.volume:
        return os.path.lexists(tree.path)
    found = session.client.find(f"/volumes/{tree.volume}")
    return bool(found and (_has_files(found) or _list_users(session, tree.volume)))


def _has_files(volume: Json) -> bool:
    return not has_own_folder(volume) or any(Path(volume["Mountpoint"]).iterdir())


def _list_users(session: BackupSession, volume: str) -> list[str]:
    running = session.client.get("/containers/json", encode_filters({"volume": [volume]}))
    return [one["Names"][0].removeprefix("/") for one in running]


def _create_volume(session: BackupSession, volume: Json) -> Path:
    made = session.client.post("/volumes/create", body=bodies.render_volume(volume))
    return Path(made["Mountpoint"])


def _move(source: Path, target: Path) -> None:
    """Move a file or folder to a free name or onto an empty folder, also on another disk."""
    target.parent.mkdir(parents=True, exist_ok=True)
    with suppress(OSError):
        source.rename(target)
        return
    part = target.with_name(f".{target.name[:200]}.restoring")
    done = subprocess.run(["cp", "-aT", source, part], capture_output=True, text=True, check=False)
    if done.returncode:
        raise Unavailable(f"restoring {target}: {done.stderr.strip()}")
    part.rename(target)


def _create_network(session: BackupSession, network: Json) -> None:
    if session.client.find(f"/networks/{quote(network['Name'])}"):
        return
    body = bodies.render_network(network)
    try:
        session.client.post("/networks/create", body=body)
    except EngineError as error:
        try:
            session.client.post("/networks/create", body={**body, "IPAM": None})
            session.say(f"Network {network['Name']} has a new subnet: {error.detail}")
        except EngineError:
            session.problems.append(f"network {network['Name']}: {error.detail}")


def _restore_containers(session: BackupSession, index: BackupIndex) -> None:
    client = session.client
    containers = [one for group in index.groups for one in group.containers]
    ids: dict[str, str] = {}
    names = bodies.IdTranslation(ids, {one["Id"]: one["Name"] for one in index.networks})
    made = []
    for old in bodies.order_by_need(containers):
        name = bodies.name_container(old)
        present = client.find(f"/containers/{name}/json")
        if present and (present["Id"] == old["Id"] or not is_leftover_copy(old, present)):
            ids[old["Id"]] = present["Id"]
            session.say(f"Kept container {name}: it exists")
            continue
        try:
            if present:
                remove_container(client, present["Id"])
            ids[old["Id"]] = _create_container(session, index, old, names)
            made.append(old)
            session.say(f"Restored container {name}")
        except EngineError as error:
            session.problems.append(f"container {name}: {error.detail}")
    running = [one for one in bodies.order_to_start(made) if one["State"]["Running"]]
    _start_in_order(session, [{**one, "Id": ids[one["Id"]]} for one in running])


def _start_in_order(session: BackupSession, containers: list[Json]) -> None:
    """Start the containers, and wait for the health of those that a service depends on."""
    awaited = {
        (get_label(one, PROJECT), need.partition(":")[0])
        for one in containers
        for need in get_label(one, "com.docker.compose.depends_on").split(",")
        if ":service_healthy" in need
    }

    def is_awaited(one: Json) -> bool:
        return (get_label(one, PROJECT), get_label(one, "com.docker.compose.service")) in awaited

    for one in containers:
        start_again(session.client, [one], session.problems.append)
        while is_awaited(one):
            state = session.client.get(f"/containers/{one['Id']}/json")["State"]
            health = (state.get("Health") or {}).get("Status")
            if (state["Status"], health) != ("running", "starting"):
                break
            time.sleep(0.5)


def _create_container(
    session: BackupSession, index: BackupIndex, old: Json, names: bodies.IdTranslation
) -> str:
    client, image, named = session.client, old["Image"], old["Config"]["Image"]
    ensure_image(session, index, image)
    ensure_tags(client, ImageItem(image, index.tags.get(image, []), 0), image)
    image = named if find_image_id(client, named) == image else image
    body = bodies.render_container(old, image, names, default_runtime=index.default_runtime)
    query = [("name", bodies.name_container(old))]
    made: str = client.post("/containers/create", query, body)["Id"]
    for network, endpoint in bodies.render_later_endpoints(old, names).items():
        request = {"Container": made, "EndpointConfig": endpoint}
        client.post(f"/networks/{quote(network)}/connect", body=request)
    return made


def restore_volume(session: BackupSession, index: BackupIndex, request: BackupRequest) -> None:
    """Restore the `VOLUME` or `VOLUME:FILE` of the request. Raises NotFound and Conflict."""
    source, _, file = request.target.partition(":")
    parts = [part for part in file.split("/") if part not in {"", "."}]
    if ".." in parts:
        raise InvalidArgument(f"invalid path in a volume: {file}")
    trees = {tree.volume: tree for group in index.groups for tree in group.trees if tree.volume}
    if source not in trees:
        raise NotFound(f"the backup has no files of a volume {source}")
    tree, name = trees[source], request.rename or source
    volume: Mapping[str, object] = next(one for one in index.volumes if one["Name"] == source)
    labels: Json = {"Labels": {}} if request.rename else {}  # a copy belongs to no project
    if not has_own_folder(session.client.find(f"/volumes/{quote(name)}") or {}):
        raise Conflict(f"volume {name} is a mount of another disk", hint="use --as NAME")
    if not parts:
        _check_free(session, name, replace=request.replace)
    stored, shown = "/".join([tree.stored, *parts]), "/".join(parts)
    wanted = msgspec.structs.replace(tree, stored=stored, path=request.target)
    [place] = _fetch_durably(session, [wanted])
    folder = _create_volume(session, {**volume, "Name": name, **labels})
    if parts:
        _put_file(place.parents[len(parts) - 1], folder, parts, replace=request.replace)
    else:
        _check_free(session, name, replace=request.replace)
        libc.exchange(libc.AT_FDCWD, place, libc.AT_FDCWD, folder)
    session.say(f"Restored {shown} in volume {name}" if parts else f"Restored volume {name}")


def _check_free(session: BackupSession, name: str, *, replace: bool) -> None:
    present = session.client.find(f"/volumes/{quote(name)}")
    if present and not replace and _has_files(present):
        raise _refuse_overwriting(f"volume {name}")
    if present and (users := _list_users(session, name)):
        hint = "stop them first, or restore a copy with --as NAME"
        raise Conflict(
            f"volume {name} is in use by running containers: {', '.join(users)}", hint=hint
        )


def _refuse_overwriting(what: str) -> Conflict:
    return Conflict(f"{what} exists", hint="overwrite it with --replace, or use --as NAME")


def _put_file(source: Path, volume: Path, parts: list[str], *, replace: bool) -> None:
    """Move a restored file or folder into the volume, with those of its parents that are gone."""
    with ExitStack() as stack:
        for depth, name in enumerate(parts):
            parent = "/".join(parts[:depth])
            old, new = _open(stack, source, parent), _open(stack, volume, parent)
            try:
                os.lstat(name, dir_fd=new)
            except FileNotFoundError:
                os.rename(name, name, src_dir_fd=old, dst_dir_fd=new)
                return
        if not replace:
            raise _refuse_overwriting("/".join(parts))
        libc.exchange(old, name, new, name)


def _open(stack: ExitStack, root: Path, path: str) -> int:
    descriptor = open_beneath(root, path, _FOLDER)
    stack.callback(os.close, descriptor)
    return descriptor
