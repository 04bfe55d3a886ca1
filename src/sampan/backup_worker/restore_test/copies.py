"""Define and remove the isolated test copies of containers and networks.

Copies can't affect the originals. Their settings come from an allowlist, so they have no published
ports, labels, devices or restart policy. They mount only restored files. Their networks have no
route to the outside or the host, so they can reuse the original subnets. `clean_up_job` finds the
copies even after a kill. It matches both name and label, because an image may have the label too.
"""

from collections.abc import Collection
from pathlib import Path

from msgspec.structs import replace

from sampan.backup_worker.dumps import kill_dump
from sampan.backup_worker.model import BackupIndex
from sampan.backup_worker.restore_test.start_groups import find_network_owner, list_links
from sampan.backup_worker.staging import remove_stages
from sampan.client.api import Client, encode_filters
from sampan.engine.backups.sources import PROJECT
from sampan.engine.containers.kinds import RESTORE_TEST_PREFIX
from sampan.engine.definitions.model import ContainerDefinition, ResolvedMount
from sampan.linux.beneath import resolve_beneath
from sampan.store.removal import remove_tree
from sampan.wire import containers as wire
from sampan.wire.extensions.labels import (
    BACKUP_RESTORE_TEST,
    BACKUP_TEST,
    COMPOSE_PREFIX,
    read_labels,
)
from sampan.wire.networks import IPAMView, NetworkCreate

TEST_LABELS = {BACKUP_RESTORE_TEST: "true"}
_ALLOWED_HOST_SETTINGS = (
    *("Memory", "MemorySwap", "NanoCpus", "PidsLimit", "ShmSize", "Tmpfs", "Ulimits", "Init"),
    *("ReadonlyRootfs", "GroupAdd", "CapAdd", "CapDrop", "SecurityOpt", "UsernsMode"),
    *("ExtraHosts", "Sysctls", "Runtime", "Dns", "DnsOptions", "DnsSearch"),
)
_SYSTEM_FILES = ("/etc/localtime", "/etc/timezone")
_MAX_OOM_SCORE_ADJ = 1000  # copies are killed first when the host runs out of memory


def make_copy_name(name: str) -> str:
    """Return the name of an object's test copy: prefixed, and cut to 255 characters."""
    return f"{RESTORE_TEST_PREFIX}-{name}"[:255]


def clean_up_job(client: Client, work_dir: Path) -> None:
    """Clean up after a job: its dump process, restore test objects, and directories.

    Does nothing if `work_dir` doesn't exist.
    """
    if not work_dir.exists():
        return
    kill_dump(work_dir)
    filters = encode_filters(
        {"label": [BACKUP_RESTORE_TEST], "name": [f"^/?{RESTORE_TEST_PREFIX}"]}
    )
    for container in client.get("/containers/json", [("all", "1"), *filters]):
        client.delete(f"/containers/{container['Id']}", [("force", "1"), ("v", "1")])
    for network in client.get("/networks", filters):
        client.delete(f"/networks/{network['Id']}")
    for volume in client.get("/volumes", filters).get("Volumes") or []:
        client.delete(f"/volumes/{volume['Name']}")
    remove_stages(work_dir)
    remove_tree(work_dir)


def explain_untestable(container: ContainerDefinition, index: BackupIndex) -> str:
    """Return why a copy of the container could affect the host or wouldn't work, or "".

    The reasons are an opt-out label, privileges, devices, a shared PID namespace, and a mount that
    isn't saved. Image, tmpfs and time zone mounts are allowed.
    """
    host = container.Request.HostConfig
    if read_labels(container.Request.Labels).get(BACKUP_TEST) == "false":
        return f"it has the label {BACKUP_TEST}=false"
    if host.Privileged or host.Devices or host.PidMode:
        return "it is privileged, has devices or shares processes"
    for mount in container.Mounts:
        is_harmless = mount.Type == "tmpfs" or mount.ImageId or mount.Source in _SYSTEM_FILES
        if not is_harmless and not index.find_tree(mount.Source):
            return f"it mounts {mount.Name or mount.Source}, which isn't saved"
    return ""


def define_network(name: str, index: BackupIndex) -> NetworkCreate:
    """Return the definition of an isolated test network; `name` is the copy's name.

    It reuses one address pool per IP version of the saved network, if there is one.
    """
    original = _find_network(name, index) or NetworkCreate()
    pools = {":" in pool.Subnet: pool for pool in (original.IPAM and original.IPAM.Config) or ()}
    return NetworkCreate(
        Name=name,
        Internal=True,
        EnableIPv6=bool(original.EnableIPv6),
        IPAM=IPAMView(Config=list(pools.values())),
        Options={f"com.docker.network.bridge.gateway_mode_ipv{kind}": "isolated" for kind in "46"},
        Labels=TEST_LABELS,
    )


def _find_network(copy_name: str, index: BackupIndex) -> NetworkCreate | None:
    """Return the saved network whose test copy has this name, if any."""
    return next(
        (
            original
            for original in index.definitions.Networks
            if make_copy_name(original.Name) == copy_name
        ),
        None,
    )


def define_copy(
    original: ContainerDefinition,
    index: BackupIndex,
    sources: dict[str, str],
    started: Collection[str],
) -> ContainerDefinition:
    """Return the definition of a container's isolated copy.

    `sources` maps saved paths to the restored trees, and `started` names the containers that get a
    copy. The copy runs its health check every second, logs to `json-file`, and is the first to be
    killed when the host runs out of memory.
    """
    request = original.Request
    mounts = [mount for mount in original.Mounts if mount.Source not in _SYSTEM_FILES]
    owner = find_network_owner(original)
    endpoints = {} if owner in started else _copy_endpoints(original, index, started)
    host = wire.HostSettings(
        **{key: getattr(request.HostConfig, key) for key in _ALLOWED_HOST_SETTINGS},
        Mounts=[_copy_mount(mount, index, sources) for mount in mounts],
        NetworkMode=next(iter(endpoints), f"container:{make_copy_name(owner)}"),
        LogConfig=wire.LogSettings(Type="json-file"),
        OomScoreAdj=_MAX_OOM_SCORE_ADJ,
    )
    request = replace(
        request,
        Image=original.ImageId,
        # An image's labels are inherited: with Compose's, the copy would belong to the project.
        Labels={PROJECT: "", f"{COMPOSE_PREFIX}service": "", **TEST_LABELS},
        Healthcheck=replace(
            request.Healthcheck or wire.HealthConfig(), Interval=10**9, StartInterval=10**9
        ),
        HostConfig=host,
        NetworkingConfig=wire.NetworkingRequest(EndpointsConfig=endpoints),
    )
    return replace(original, Name=make_copy_name(original.Name), Request=request, Mounts=[])


def _copy_endpoints(
    original: ContainerDefinition, index: BackupIndex, started: Collection[str]
) -> dict[str, wire.EndpointSettings]:
    """Return a container's endpoints on the copies of its networks, by the copies' names.

    The original's name becomes an alias. Links are kept only to `started` containers, and fixed
    addresses only on saved networks. A container without endpoints gets a copy of `none`.
    """
    links = [
        f"{make_copy_name(name)}:{alias}" for name, alias in list_links(original) if name in started
    ]
    requested = original.Request.NetworkingConfig.EndpointsConfig or {
        "none": wire.EndpointSettings()
    }
    endpoints = {}
    for network, endpoint in requested.items():
        is_saved = _find_network(make_copy_name(network), index) is not None
        endpoints[make_copy_name(network)] = wire.EndpointSettings(
            Aliases=sorted({original.Name, *(endpoint.Aliases or ())}),
            Links=links or None,
            IPAMConfig=endpoint.IPAMConfig if is_saved else None,
        )
    return endpoints


def _copy_mount(original: ResolvedMount, index: BackupIndex, sources: dict[str, str]) -> wire.Mount:
    """Return a copy's mount, with saved data replaced by the restored tree from `sources`.

    An image mount keeps its image, and any other unsaved mount gets no source.
    """
    mount = wire.Mount(Type=original.Type, Target=original.Destination, ReadOnly=not original.RW)
    if original.ImageId:
        options = wire.MountImageOptions(Subpath=original.Subpath)
        return replace(mount, Source=original.ImageId, ImageOptions=options)
    if not (tree := index.find_tree(original.Source)):
        return mount
    source = sources[tree.path]
    subpath = index.resolve(original.Source).removeprefix(tree.path)
    subpath = f"{subpath}/{original.Subpath}".strip("/")
    if tree.volume:
        volume_options = wire.MountVolumeOptions(Subpath=subpath, NoCopy=True)
        return replace(mount, Type="volume", Source=source, VolumeOptions=volume_options)
    return replace(mount, Type="bind", Source=str(resolve_beneath(Path(source), subpath)))
