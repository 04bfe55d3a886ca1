"""Save and restore server-wide state: security settings, and a manager's swarm.

The engine's own files are trees whose `engine_file` is their path below the data root. daemon.json
and the swarm's files map to the backup directory, where they have no effect.
"""

import os
import shutil
from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path

from sampan.backup_worker.model import BackupIndex, SavedTree
from sampan.backup_worker.output import send
from sampan.backup_worker.scanning import EntryCallback, rescan
from sampan.client.api import Client, encode_filters
from sampan.client.errors import EngineError
from sampan.engine.backups.model import ENGINE_FILES
from sampan.engine.backups.project_files import is_site_file
from sampan.engine.backups.sources import EngineData
from sampan.engine.definitions.model import ContainerDefinition
from sampan.errors import Conflict
from sampan.wire.extensions.labels import BACKUP, TASK_LABEL, read_labels

CONFIG_COPY = "backup/daemon.json"
SWARM_COPY = "backup/swarm/"


def plan_engine_files(engine: EngineData, on_entry: EntryCallback | None = None) -> list[SavedTree]:
    """Return the engine's own files that exist, as measured trees.

    These include daemon.json and, if there is a swarm snapshot, the newest one with the swarm's
    keyring and state.
    """
    paths = {name: f"{engine.data_root}/{name}" for name in ENGINE_FILES}
    if engine.server.config_file:
        paths[CONFIG_COPY] = engine.server.config_file
    for snapshot in sorted(Path(engine.data_root, "swarm/backups").glob("[!.]*.snap"))[-1:]:
        for name in ("keyring", "state.json", f"backups/{snapshot.name}"):
            paths[SWARM_COPY + name] = f"{engine.data_root}/swarm/{name}"
    trees = []
    for name, path in paths.items():
        resolved = os.path.realpath(path)
        trees.append(SavedTree(path=resolved, stored=resolved, engine_file=name))
        rescan(trees[-1], on_entry=on_entry)
    return [tree for tree in trees if tree.entries]


def renew_swarm_snapshot(client: Client) -> None:
    """On a manager, take a snapshot of the swarm state; only warn if that fails."""
    if _is_manager(client):
        try:
            client.post("/sampan/swarm/snapshot")
        except EngineError as error:
            send(
                warning="Warning: the swarm's state is saved from an earlier snapshot: "
                f"{error.detail}"
            )


def list_task_images(client: Client) -> dict[str, str]:
    """Return the names, by ID, of the images that this node runs or supplies for services.

    Services that opt out of backups don't count.
    """
    tasks = client.get("/containers/json", encode_filters({"label": [TASK_LABEL]}))
    saved = [task for task in tasks if read_labels(task["Labels"]).get(BACKUP) != "false"]
    images = {task["ImageID"]: task["Image"] for task in saved}
    if _is_manager(client):
        with suppress(EngineError):  # the swarm has lost its quorum
            for service in client.get("/services"):
                container = service["Spec"]["TaskTemplate"].get("ContainerSpec") or {}
                image_id = container.get("ImageID")
                is_saved = read_labels(container.get("Labels")).get(BACKUP) != "false"
                if image_id and is_saved and client.find(f"/images/{image_id}/json"):
                    images.setdefault(image_id, container["Image"])
    return images


def _is_manager(client: Client) -> bool:
    return bool((client.get("/info").get("Swarm") or {}).get("ControlAvailable"))


def pop_engine_trees(index: BackupIndex, prefix: str) -> list[SavedTree]:
    """Remove and return the index's engine files whose path starts with `prefix`."""
    taken = [tree for tree in index.trees if tree.engine_file.startswith(prefix)]
    for group in index.groups:
        group.trees = [tree for tree in group.trees if tree not in taken]
    return taken


def list_swarm_omissions(client: Client, trees: list[SavedTree]) -> list[str]:
    """Return warnings about the swarm data that is missing from a manager's backup.

    They cover a locked manager, a missing snapshot and the other nodes' volumes; [] on a worker.
    """
    swarm = client.get("/info").get("Swarm") or {}
    has_snapshot = any(tree.engine_file.startswith(SWARM_COPY) for tree in trees)
    if swarm.get("LocalNodeState") == "locked":
        outcome = "is saved from an earlier snapshot" if has_snapshot else "isn't saved"
        return [f"The swarm's state {outcome}: this manager is locked; run `sampan swarm unlock`"]
    if not swarm.get("ControlAvailable"):
        return []
    warnings = []
    if not has_snapshot:
        warnings.append("The swarm's state isn't saved: this manager has no snapshot of it yet")
    names = "the other nodes"
    with suppress(EngineError):  # the swarm has lost its quorum
        nodes = client.get("/sampan/swarm/volumes")
        others = [node for node in nodes if node["NodeID"] != swarm["NodeID"]]
        hosts = [node["Hostname"] for node in others if node["Volumes"] or node["Error"]]
        names = ", ".join(sorted(hosts))
    if names:
        warnings.append(f"The volumes of {names} aren't saved: each node needs its own backup")
    return warnings


def check_security_settings(index: BackupIndex, engine: EngineData) -> None:
    """Raise Conflict if a security setting of the saved engine is missing or weaker here.

    Only the values of `ip` are compared; a change that isn't weaker is reported to the client.
    """
    saved = index.server.security_settings
    current = set(engine.server.security_settings)
    if current & {"publish-mode", "iptables"}:  # with either, all ports obey the host's firewall
        current |= {"iptables", "ip6tables"}
    missing = [_render_setting(key, saved[key]) for key in saved if key not in current]
    if missing:
        raise Conflict(
            "no data was restored, and nothing was started: the saved engine had "
            f"{', '.join(missing)}, and this engine does not have it",
            hint=f"add that to {engine.server.config_file} and restart the engine, or restore "
            "with --unguarded",
        )
    if "ip" in saved:
        _check_address(saved["ip"], engine)


def _check_address(saved: str, engine: EngineData) -> None:
    """Raise Conflict if this engine's `ip` is more widely reachable; report any other change."""
    current = engine.server.security_settings["ip"]
    change = f'the saved engine had "ip": "{saved}", and this one has "ip": "{current}"'
    if _rank_exposure(current) > _rank_exposure(saved):
        raise Conflict(
            f"no data was restored, and nothing was started: {change}, which more machines can "
            "reach",
            hint=f"change that in {engine.server.config_file} and restart the engine, "
            "or restore with --unguarded",
        )
    if current != saved:
        send(text=f"Ports are published on another address: {change}")


def _rank_exposure(ip: str) -> int:
    """Return 0 for a loopback address, 2 for a public one, and 1 for any other."""
    address = ip_address(ip)
    if address.is_loopback:
        return 0
    return 2 if address.is_global else 1


def _render_setting(key: str, value: str) -> str:
    """Return a setting as daemon.json spells it."""
    return f'"{key}": {value}' if value in ("true", "false") else f'"{key}": "{value}"'


def copy_site_files(index: BackupIndex, directory: str) -> None:
    """Copy restored domain files into this engine's domains directory, unless they exist.

    Creates the directory if needed, and reports each copy to the client.
    """
    for name in index.server.site_files:
        restored = Path(index.server.domains_dir, name)
        target = Path(directory, name)
        if restored.is_file() and not os.path.lexists(target):
            target.parent.mkdir(0o700, parents=True, exist_ok=True)
            temp_path = target.with_name(f".{name}.part")
            shutil.copy2(restored, temp_path)
            temp_path.rename(target)
            send(text=f"Copied {restored} to {directory}")


def find_missing_site_file(
    index: BackupIndex, container: ContainerDefinition, directory: str
) -> str:
    """Return the path of a saved `.caddy` file of the container's site that is missing here, or "".

    Names are compared case-insensitively.
    """
    labels = read_labels(container.Request.Labels)
    for name in index.server.site_files:
        is_site_config = name.lower().endswith(".caddy") and is_site_file(name, labels)
        if is_site_config and not any(
            _is_file_named(path, name) for path in Path(directory).glob("*")
        ):
            return f"{directory}/{name}"
    return ""


def _is_file_named(path: Path, name: str) -> bool:
    """Return whether the path is a file with this name, ignoring case."""
    return path.name.lower() == name.lower() and path.is_file()
