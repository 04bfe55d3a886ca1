"""Test a backup: restore one group after the other under temporary names, and start it.

The copies can't touch the originals. Their settings are taken from a short list, so they have no
published ports, labels, devices or restart policy; they mount only restored files; and their
network leads neither out nor to the host. Everything carries `TRIAL_LABEL`, by which `clean` finds
it, also after a kill.
"""

import time
from contextlib import suppress
from pathlib import Path

from sampan.backup.dumps import DumpFailed, read_dump
from sampan.backup.groups import find_tree, is_writer
from sampan.backup.model import DUMP_LABEL, BackupIndex, Json, SavedGroup, get_label
from sampan.backup.restoring import ensure_image, fetch_trees
from sampan.backup.session import BackupSession
from sampan.client.api import Client, encode_filters
from sampan.client.errors import EngineError
from sampan.linux.beneath import resolve_beneath
from sampan.store.removal import remove_tree
from sampan.takeover.bodies import name_container, order_to_start

TEST_LABEL = "org.sampan.backup.test"  # "false": the restore test doesn't start the container
TRIAL_LABEL = "org.sampan.backup.trial"  # marks what the restore test has made

_NAME = "sampan-restore-test"
_LABELS = {TRIAL_LABEL: "true"}
_COMPOSE = "com.docker.compose."
_READY_S = 300.0
_STEADY_S = 3.0  # for which a container without a health check or dump must run
_STARTS = 3
_HARMLESS = (
    *("Memory", "MemorySwap", "NanoCpus", "PidsLimit", "ShmSize", "Tmpfs", "Ulimits", "Init"),
    *("ReadonlyRootfs", "GroupAdd", "CapAdd", "CapDrop", "SecurityOpt", "UsernsMode"),
    *("ExtraHosts", "Sysctls", "Runtime"),
)
_SYSTEM_FILES = ("/etc/localtime", "/etc/timezone")


def clean(client: Client, work: Path) -> None:
    """Remove what a job has left: the objects of a restore test, then the job's folder."""
    if not work.exists():
        return
    ours = encode_filters({"label": [TRIAL_LABEL]})
    for container in client.get("/containers/json", [("all", "1"), *ours]):
        client.delete(f"/containers/{container['Id']}", [("force", "1"), ("v", "1")])
    for network in client.get("/networks", ours):
        client.delete(f"/networks/{network['Id']}")
    for volume in client.get("/volumes", ours).get("Volumes") or []:
        client.delete(f"/volumes/{volume['Name']}")
    remove_tree(work)


def try_backup(session: BackupSession, index: BackupIndex) -> None:
    """Restore and start every group, read the dumps, and let restic check the repository."""
    for group in (group for group in index.groups if group.trees):
        session.say(f"Restoring {group.name}")
        _try_group(session, index, group)
        clean(session.client, session.work)
        session.work.mkdir()
    for name, snapshot in index.dumps.items():
        if not sum(map(len, session.restic.read_file(snapshot, f"{name}.dump"))):
            session.problems.append(f"the dump of {name} is empty")
    session.say("Checking the repository")
    session.restic.unlock()
    session.restic.run("check", "--read-data-subset=5%")


def _try_group(session: BackupSession, index: BackupIndex, group: SavedGroup) -> None:
    client, sources = session.client, {}
    for tree, place in zip(group.trees, fetch_trees(session, group.trees), strict=True):
        sources[tree.path] = str(place)
        if tree.volume:
            sources[tree.path] = name = f"{_NAME}-{tree.volume}"
            made = client.post("/volumes/create", body={"Name": name, "Labels": _LABELS})
            place.rename(made["Mountpoint"])
    if not any(is_writer(one, group.trees) for one in group.containers):
        return
    options = {"com.docker.network.bridge.gateway_mode_ipv4": "isolated"}
    network = {"Name": _NAME, "Internal": True, "Options": options, "Labels": _LABELS}
    client.post("/networks/create", body=network)
    for old in (one for one in order_to_start(group.containers) if one["State"]["Running"]):
        name = name_container(old)
        if reason := explain_untestable(old, group):
            session.say(f"Not started: {name} {reason}")
            continue
        try:
            ensure_image(session, index, old["Image"])
            body = render_copy(old, group, sources)
            made = client.post("/containers/create", [("name", f"{_NAME}-{name}")], body)
            failure = _start(client, made["Id"], get_label(old, DUMP_LABEL))
        except EngineError as error:
            failure = error.detail
        session.say(f"Container {name}: {failure or 'works'}")
        if failure and is_writer(old, group.trees):  # the others say nothing about the data
            session.problems.append(f"container {name}: {failure}")


def explain_untestable(container: Json, group: SavedGroup) -> str:
    """Return why a copy of the container could touch the machine or wouldn't work; else ""."""
    host = container["HostConfig"]
    if get_label(container, TEST_LABEL) == "false":
        return f"has the label {TEST_LABEL}=false"
    if host.get("Privileged") or host.get("Devices") or host.get("PidMode"):
        return "is privileged, has devices or shares processes"
    if any((one.get("VolumeOptions") or {}).get("Subpath") for one in host.get("Mounts") or []):
        return "mounts a part of a volume"
    for mount in container["Mounts"]:
        is_harmless = mount["Type"] == "tmpfs" or mount.get("Source") in _SYSTEM_FILES
        if not is_harmless and not find_tree(mount, group.trees):
            return f"mounts {mount.get('Name') or mount.get('Source')}, which isn't saved"
    return ""


def render_copy(old: Json, group: SavedGroup, sources: dict[str, str]) -> Json:
    """Return the request that creates a copy; `sources` has the restored trees by their paths."""
    mounts = []
    for mount in old["Mounts"]:
        spec = {"Type": "tmpfs", "Target": mount["Destination"]}
        if tree := find_tree(mount, group.trees):
            source, inner = sources[tree.path], mount["Source"].removeprefix(tree.path)
            if inner and not tree.volume:
                source = str(resolve_beneath(Path(source), inner))
            kind = "volume" if tree.volume else "bind"
            mounts.append({**spec, "Type": kind, "Source": source, "ReadOnly": not mount["RW"]})
        elif mount["Type"] == "tmpfs":
            mounts.append(spec)
    host = {key: old["HostConfig"].get(key) for key in _HARMLESS}
    host |= {"Mounts": mounts, "NetworkMode": _NAME, "LogConfig": {"Type": "json-file"}}
    networks = (old["NetworkSettings"].get("Networks") or {}).values()
    aliases = {
        name_container(old),
        *(name for one in networks for name in one.get("Aliases") or []),
    }
    check = {**(old["Config"].get("Healthcheck") or {}), "Interval": 10**9, "StartInterval": 0}
    # An image's labels are inherited: with Compose's, the copy would belong to the project.
    blank = {name: "" for name in old["Config"].get("Labels") or {} if name.startswith(_COMPOSE)}
    return {
        **old["Config"],
        "Image": old["Image"],
        "Labels": blank | _LABELS,
        "Healthcheck": check,
        "HostConfig": host,
        "NetworkingConfig": {"EndpointsConfig": {_NAME: {"Aliases": sorted(aliases)}}},
    }


def _start(client: Client, container: str, dump: str) -> str:
    """Start the container and wait until it is healthy and can be dumped; return the failure."""
    path, end, failure = f"/containers/{container}", time.monotonic() + _READY_S, ""
    for _ in range(_STARTS):
        client.post(f"{path}/start")
        steady = time.monotonic() + _STEADY_S
        while (state := client.get(f"{path}/json")["State"])["Running"]:
            health = (state.get("Health") or {}).get("Status")
            if time.monotonic() > end:
                return f"not ready after {_READY_S:.0f} s: {failure or health}"
            if health == "healthy" or (not health and (dump or time.monotonic() > steady)):
                with suppress(EngineError):  # it has just ended
                    if not (failure := _try_dump(client, container, dump)):
                        return ""
            time.sleep(0.5)
        failure = f"ended with status {state['ExitCode']}"
    return failure


def _try_dump(client: Client, container: str, dump: str) -> str:
    try:
        for _ in read_dump(client, container, dump) if dump else ():
            pass
    except DumpFailed as error:
        return error.message
    return ""
