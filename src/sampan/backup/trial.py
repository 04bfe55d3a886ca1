"""Test a backup: restore one group after the other under temporary names, and start it.

The copies can't touch the originals. Their settings are taken from a short list, so they have no
published ports, labels, devices or restart policy; they mount only restored files; and their
network leads neither out nor to the host. `clean` finds everything by its name and its label
together, also after a kill: an image may have that label too.
"""

import time
from pathlib import Path

from msgspec.structs import replace

from sampan.backup.dumps import DumpFailed, end_dump, read_dump
from sampan.backup.model import BackupIndex, SavedGroup
from sampan.backup.output import send
from sampan.backup.scanning import scan_tree
from sampan.backup.session import BackupSession, explain, locate_data
from sampan.backup.staging import fetch_trees, remove_stages
from sampan.client.api import Client, encode_filters
from sampan.client.errors import EngineError
from sampan.engine.backups.sources import PROJECT, list_mounted
from sampan.engine.containers.kinds import TRIAL_NAME
from sampan.engine.definitions.model import ContainerDefinition, EngineDefinitions, ResolvedMount
from sampan.engine.definitions.order import order_to_start
from sampan.errors import DataLoss, SampanError
from sampan.lib.labels import BACKUP_DUMP, BACKUP_TEST, BACKUP_TRIAL, COMPOSE, read_labels
from sampan.linux.beneath import resolve_beneath
from sampan.store.removal import remove_tree
from sampan.wire import containers as wire

_LABELS = {BACKUP_TRIAL: "true"}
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
    """Remove what a job has left: a dump, the objects of a restore test, then the job's folders."""
    if not work.exists():
        return
    end_dump(work)
    ours = encode_filters({"label": [BACKUP_TRIAL], "name": [f"^/?{TRIAL_NAME}"]})
    for container in client.get("/containers/json", [("all", "1"), *ours]):
        client.delete(f"/containers/{container['Id']}", [("force", "1"), ("v", "1")])
    for network in client.get("/networks", ours):
        client.delete(f"/networks/{network['Id']}")
    for volume in client.get("/volumes", ours).get("Volumes") or []:
        client.delete(f"/volumes/{volume['Name']}")
    remove_stages(work)
    remove_tree(work)


def try_backup(session: BackupSession, index: BackupIndex) -> None:
    """Restore and start every group, read the dumps, and let restic check the repository."""
    session.problems.update({f"it lacks {name}": why for name, why in index.problems.items()})
    groups = [group for group in index.groups if group.trees]
    session.steps.total = len(groups) + 1
    for group in groups:
        session.steps.begin(f"Restoring {group.name}")
        with session.attempt(group.name):
            _try_group(session, index, group)
        clean(session.client, session.work)
        session.work.mkdir()
    session.steps.begin("Checking the dumps and the repository")
    for name, snapshot in index.dumps.items():
        with session.attempt(f"the dump of {name}"):
            chunks = session.steps.count(session.restic.read_file(snapshot, f"{name}.dump"))
            size_bytes = sum(map(len, chunks))
            if not size_bytes or size_bytes != index.dump_sizes.get(name, size_bytes):
                raise DataLoss(f"it has {size_bytes} bytes")
    session.restic.unlock()
    session.restic.run("check", "--read-data-subset=5%")


def _try_group(session: BackupSession, index: BackupIndex, group: SavedGroup) -> None:
    members = [one for one in index.definitions.Containers if one.Name in group.members]
    mounted = [index.find_tree(mount.Source) for one in members for mount in one.Mounts]
    trees = list(dict.fromkeys(filter(None, [*group.trees, *mounted])))
    wanted = [(tree, session.work if tree.volume else Path(tree.path)) for tree in trees]
    sources = {}
    engine = locate_data(session.client)
    places = fetch_trees(session, wanted, list_mounted(engine, engine.users))
    for tree, place in zip(trees, places, strict=True):
        if tree.entries and (found := scan_tree(str(place)).entries) != tree.entries:
            raise DataLoss(
                f"{found} of the {tree.entries} files and folders of {tree.title} came back"
            )
        sources[tree.path] = str(place)
        if tree.volume:
            sources[tree.path] = name = f"{TRIAL_NAME}-{tree.volume}"[:255]
            made = session.client.post("/volumes/create", body={"Name": name, "Labels": _LABELS})
            place.rename(made["Mountpoint"])
    writers = [
        one
        for one in members
        if any(each.RW and index.find_tree(each.Source) for each in one.Mounts)
    ]
    if not writers:
        return
    options = {f"com.docker.network.bridge.gateway_mode_ipv{kind}": "isolated" for kind in "46"}
    network = {"Name": TRIAL_NAME, "Internal": True, "Options": options, "Labels": _LABELS}
    session.client.post("/networks/create", body=network)
    for old in (one for one in order_to_start(members) if one.Running):
        if reason := explain_untestable(old, index):
            send(text=f"Not started: {old.Name} {reason}")
            continue
        try:
            for image in [old.ImageId, *(mount.ImageId for mount in old.Mounts)]:
                session.ensure_image(index, image)
            session.create(EngineDefinitions(Containers=[copy := define_copy(old, index, sources)]))
            dump = read_labels(old.Request.Labels).get(BACKUP_DUMP, "")
            failure = _start(session, copy.Name, dump, index.dump_sizes.get(old.Name, 0))
        except SampanError as error:
            failure = explain(error)
        send(text=f"Container {old.Name}: {failure or 'works'}")
        if failure and (old in writers or old.Name in index.dumps):  # the others have no data
            session.problems[f"container {old.Name}"] = failure


def explain_untestable(container: ContainerDefinition, index: BackupIndex) -> str:
    """Return why a copy of the container could touch the machine or wouldn't work; else ""."""
    host = container.Request.HostConfig
    if read_labels(container.Request.Labels).get(BACKUP_TEST) == "false":
        return f"has the label {BACKUP_TEST}=false"
    if host.Privileged or host.Devices or host.PidMode:
        return "is privileged, has devices or shares processes"
    for mount in container.Mounts:
        is_harmless = mount.Type == "tmpfs" or mount.ImageId or mount.Source in _SYSTEM_FILES
        if not is_harmless and not index.find_tree(mount.Source):
            return f"mounts {mount.Name or mount.Source}, which isn't saved"
    return ""


def define_copy(
    old: ContainerDefinition, index: BackupIndex, sources: dict[str, str]
) -> ContainerDefinition:
    """Return a container's harmless copy; `sources` has the restored trees by their paths."""
    request = old.Request
    mounts = [
        _copy_mount(one, index, sources) for one in old.Mounts if one.Source not in _SYSTEM_FILES
    ]
    host = wire.HostSettings(
        **{key: getattr(request.HostConfig, key) for key in _HARMLESS},
        Mounts=mounts,
        NetworkMode=TRIAL_NAME,
        LogConfig=wire.LogSettings(Type="json-file"),
    )
    endpoints = (request.NetworkingConfig.EndpointsConfig or {}).values()
    aliases = sorted({old.Name, *(name for one in endpoints for name in one.Aliases or ())})
    request = replace(
        request,
        Image=old.ImageId,
        # An image's labels are inherited: with Compose's, the copy would belong to the project.
        Labels={PROJECT: "", f"{COMPOSE}service": "", **_LABELS},
        Healthcheck=replace(
            request.Healthcheck or wire.HealthConfig(), Interval=10**9, StartInterval=10**9
        ),
        HostConfig=host,
        NetworkingConfig=wire.NetworkingRequest(
            EndpointsConfig={TRIAL_NAME: wire.EndpointSettings(Aliases=aliases)}
        ),
    )
    return replace(old, Name=f"{TRIAL_NAME}-{old.Name}", Request=request, Mounts=[])


def _copy_mount(old: ResolvedMount, index: BackupIndex, sources: dict[str, str]) -> wire.Mount:
    mount = wire.Mount(Type=old.Type, Target=old.Destination, ReadOnly=not old.RW)
    if old.ImageId:
        options = wire.MountImageOptions(Subpath=old.Subpath)
        return replace(mount, Source=old.ImageId, ImageOptions=options)
    if not (tree := index.find_tree(old.Source)):
        return mount
    source, inner = sources[tree.path], index.resolve(old.Source).removeprefix(tree.path)
    inner = f"{inner}/{old.Subpath}".strip("/")
    if tree.volume:
        part = wire.MountVolumeOptions(Subpath=inner, NoCopy=True)
        return replace(mount, Type="volume", Source=source, VolumeOptions=part)
    return replace(mount, Type="bind", Source=str(resolve_beneath(Path(source), inner)))


def _start(session: BackupSession, container: str, dump: str, saved_bytes: int) -> str:
    """Start the container and wait until it is healthy and can be dumped; return the failure."""
    end, failure = time.monotonic() + _READY_S, ""
    for _ in range(_STARTS):
        session.client.post(f"/containers/{container}/start")
        steady = time.monotonic() + _STEADY_S
        while (state := session.read_state(container)).Running:
            health = state.Health.Status if state.Health else ""
            if time.monotonic() > end:
                return f"not ready after {_READY_S:.0f} s: {failure or health}"
            if health == "healthy" or (not health and (dump or time.monotonic() > steady)):
                try:
                    return _try_dump(session, container, dump, saved_bytes) if dump else ""
                except (DumpFailed, EngineError) as error:  # it isn't ready, or has just ended
                    failure = explain(error)
            time.sleep(0.5)
        failure = f"ended with status {state.ExitCode}"
    return failure


def _try_dump(session: BackupSession, container: str, dump: str, saved_bytes: int) -> str:
    """Dump the copy; a database that has started without its files gives far less than before."""
    chunks = read_dump(session.client, container, dump, session.work, session.settings.max_dump)
    size_bytes = sum(map(len, session.steps.count(chunks, saved_bytes)))
    if 2 * size_bytes < saved_bytes:
        return f"its data is missing: its dump has {size_bytes} bytes, the saved one {saved_bytes}"
    return ""
