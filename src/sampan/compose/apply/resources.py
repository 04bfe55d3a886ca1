"""A project's networks and volumes: create requests, and the settings that replacements inherit."""

from collections.abc import Sequence

from sampan.compose.api import EngineApi
from sampan.compose.model.attributes import Json
from sampan.compose.model.hashes import hash_network, hash_volume
from sampan.compose.model.labels import NETWORK, VOLUME, make_resource_labels
from sampan.compose.model.model import ComposeNetwork, ComposeService, ComposeVolume, Project
from sampan.compose.plan.observe import ObservedContainer


def make_network_body(project: Project, key: str, network: ComposeNetwork) -> Json:
    """Return a network's create request, with Compose's labels and config hash.

    `EnableIPv4`, `EnableIPv6` and `IPAM` are included only if they are configured.
    """
    labels = make_resource_labels(project.name, NETWORK, key, hash_network(network), network.labels)
    body: Json = {
        "Name": network.name,
        "Driver": network.driver,
        "Options": dict(network.driver_opts),
        "Internal": network.internal,
        "Attachable": network.attachable,
        "Labels": labels,
    }
    if network.enable_ipv4 is not None:
        body["EnableIPv4"] = network.enable_ipv4
    if network.enable_ipv6 is not None:
        body["EnableIPv6"] = network.enable_ipv6
    if network.ipam.driver or network.ipam.config or network.ipam.options:
        body["IPAM"] = {
            "Driver": network.ipam.driver,
            "Options": dict(network.ipam.options),
            "Config": [
                {
                    "Subnet": pool.subnet,
                    "IPRange": pool.ip_range,
                    "Gateway": pool.gateway,
                    "AuxiliaryAddresses": dict(pool.aux_addresses),
                }
                for pool in network.ipam.config
            ],
        }
    return body


def make_volume_body(project: Project, key: str, volume: ComposeVolume) -> Json:
    """Return a volume's create request, with Compose's labels and config hash."""
    return {
        "Name": volume.name,
        "Driver": volume.driver,
        "DriverOpts": dict(volume.driver_opts),
        "Labels": make_resource_labels(
            project.name, VOLUME, key, hash_volume(volume), volume.labels
        ),
    }


def read_endpoint(api: EngineApi, container: str, network: str) -> Json:
    """Return a connected container's non-empty settings for the network.

    These are `Aliases`, `Links`, `IPAMConfig`, `DriverOpts` and `GwPriority`.
    """
    endpoints = api.inspect_container(container)["NetworkSettings"]["Networks"]
    keys = ("Aliases", "Links", "IPAMConfig", "DriverOpts", "GwPriority")
    return {name: value for name, value in endpoints[network].items() if name in keys and value}


def list_inherited_volumes(
    api: EngineApi,
    service: ComposeService,
    image_volumes: frozenset[str],
    replaced: ObservedContainer | None,
) -> Sequence[Json]:
    """Return all volume mounts of the replaced container, so that anonymous ones carry over.

    Returns () without `replaced`, or if neither the service nor its image has anonymous volumes.
    """
    anonymous = any(volume.type == "volume" and not volume.source for volume in service.volumes)
    if replaced is None or not (anonymous or image_volumes):
        return ()
    mounts = api.inspect_container(replaced.id).get("Mounts") or ()
    return [
        {"Type": "volume", "Source": mount["Name"], "Target": mount["Destination"]}
        | ({} if mount.get("RW", True) else {"ReadOnly": True})
        for mount in mounts
        if mount["Type"] == "volume"
    ]
