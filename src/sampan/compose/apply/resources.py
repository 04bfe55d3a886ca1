"""A project's networks and volumes as create requests."""

from sampan.compose.model.attributes import Json
from sampan.compose.model.hashes import hash_network, hash_volume
from sampan.compose.model.labels import NETWORK, VOLUME, make_resource_labels
from sampan.compose.model.model import ComposeNetwork, ComposeVolume, Project


def make_network_body(project: Project, key: str, network: ComposeNetwork) -> Json:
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
    return {
        "Name": volume.name,
        "Driver": volume.driver,
        "DriverOpts": dict(volume.driver_opts),
        "Labels": make_resource_labels(
            project.name, VOLUME, key, hash_volume(volume), volume.labels
        ),
    }
