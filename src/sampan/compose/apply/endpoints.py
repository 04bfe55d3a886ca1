"""A service's networks as the endpoints of a container, and the links that go with them.

Each endpoint carries the container's name and the service's as aliases; with links, every linked
container under its alias, its short name and its full name. The `mac_address` of the service
belongs to the network with the highest priority.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from sampan.compose.apply.create_inputs import CreateInputs
    from sampan.compose.model.attributes import NetworkAttachment
    from sampan.compose.model.model import ComposeService, Project

Json = dict[str, Any]  # a request's body: the engine's API, not ours


def list_links(project: Project, service: ComposeService, around: CreateInputs) -> list[str]:
    """Return "container:alias" entries for the service's `links` and `external_links`."""
    found: list[str] = []
    for link in service.links:
        target, _, alias = link.partition(":")
        for name in around.links.get(target, ()):
            short = name.removeprefix(f"{project.name}-")
            found += [f"{name}:{alias or target}", f"{name}:{short}", f"{name}:{name}"]
    for link in service.external_links:
        target, _, alias = link.partition(":")
        found.append(f"{target}:{alias or target}")
    return found


def make_endpoints(project: Project, service: ComposeService, around: CreateInputs) -> Json:
    """Return the endpoint settings by real network name; none if `network_mode` is set."""
    if service.network_mode:
        return {}
    links = list_links(project, service, around)
    found: Json = {}
    for position, key in enumerate(service.networks_by_priority()):
        attachment = service.networks[key]
        endpoint: Json = {"Aliases": _list_aliases(service, attachment, around)}
        if links:
            endpoint["Links"] = links
        if attachment is not None:
            endpoint.update(_make_settings(attachment))
        if position == 0 and service.mac_address:
            endpoint["MacAddress"] = service.mac_address
        found[project.networks[key].name] = endpoint
    return found


def _list_aliases(
    service: ComposeService, attachment: NetworkAttachment | None, around: CreateInputs
) -> list[str]:
    """Return a container's DNS names on a network: its own, its service's and aliases."""
    names = [around.name] if around.name else []
    if around.aliases:
        if attachment is None or attachment.use_service_name_alias is not False:
            names.append(service.name)
        names += attachment.aliases if attachment else ()
    return list(dict.fromkeys(names))


def _make_settings(attachment: NetworkAttachment) -> Json:
    """Convert a network attachment's addresses and options to endpoint settings."""
    addresses: Json = {}
    if attachment.ipv4_address:
        addresses["IPv4Address"] = attachment.ipv4_address
    if attachment.ipv6_address:
        addresses["IPv6Address"] = attachment.ipv6_address
    if attachment.link_local_ips:
        addresses["LinkLocalIPs"] = list(attachment.link_local_ips)
    options = dict(attachment.driver_opts)
    if attachment.interface_name:
        options["com.docker.network.endpoint.ifname"] = attachment.interface_name
    return {
        "IPAMConfig": addresses or None,
        "MacAddress": attachment.mac_address,
        "DriverOpts": options or None,
        "GwPriority": attachment.gw_priority,
    }
