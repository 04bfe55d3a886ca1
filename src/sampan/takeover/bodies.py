"""Turn one engine's `inspect` answers into the requests that create the same on another. Pure.

Objects of the Engine API are passed on whole, except for what the old engine assigned itself (ids,
addresses that nobody asked for).
"""

from collections.abc import Mapping, Sequence
from typing import Any

from msgspec import Struct

Json = dict[str, Any]  # an object of the API, passed on as it is

_SHORT = 12
_PREDEFINED = frozenset({"default", "bridge", "host", "none", "nat", ""})


def name_container(inspect: Json) -> str:
    """Return the container's name from its `inspect` answer, without the leading slash."""
    return str(inspect["Name"]).removeprefix("/")


def render_network(network: Json) -> Json:
    """Return the body of POST /networks/create that recreates the network."""
    ipam = network.get("IPAM") or {}
    return {
        "Name": network["Name"],
        "Driver": network["Driver"],
        "Internal": network.get("Internal", False),
        "Attachable": network.get("Attachable", False),
        "EnableIPv6": network.get("EnableIPv6", False),
        **({"EnableIPv4": False} if network.get("EnableIPv4") is False else {}),
        "ConfigOnly": network.get("ConfigOnly", False),
        "ConfigFrom": network.get("ConfigFrom") or None,
        "IPAM": {
            "Driver": ipam.get("Driver") or "default",
            "Options": ipam.get("Options"),
            "Config": [
                {key: value for key, value in pool.items() if value}
                for pool in ipam.get("Config") or []
            ],
        },
        "Options": network.get("Options") or {},
        "Labels": network.get("Labels") or {},
    }


def render_volume(volume: Json) -> Json:
    """Return the body of POST /volumes/create, without `size`, which only Docker on XFS has."""
    options = volume.get("Options") or {}
    return {
        "Name": volume["Name"],
        "Driver": volume["Driver"],
        "DriverOpts": {key: value for key, value in options.items() if key != "size"},
        "Labels": volume.get("Labels") or {},
    }


class IdTranslation(Struct, frozen=True):
    """The new ids of containers and the names of networks, by the old engine's ids."""

    containers: Mapping[str, str]
    networks: Mapping[str, str]

    def translate_mode(self, text: str) -> str:
        """Translate a namespace mode: `container:<id>` gets the new id, a network's id its name."""
        kind, colon, name = text.partition(":")
        if kind == "container" and colon:
            return f"container:{self.translate_container(name)}"
        return self.networks.get(text, text)

    def translate_container(self, text: str) -> str:
        return self.containers.get(text, text)


def render_container(
    inspect: Json, image: str, names: IdTranslation, *, default_runtime: str = ""
) -> Json:
    """Return the body of POST /containers/create; `image` is the image's name on the new engine."""
    config, host = dict(inspect["Config"]), dict(inspect["HostConfig"])
    host["NetworkMode"] = mode = names.translate_mode(host.get("NetworkMode") or "default")
    host["IpcMode"] = names.translate_mode(host.get("IpcMode") or "")
    host["PidMode"] = names.translate_mode(host.get("PidMode") or "")
    host["VolumesFrom"] = [
        ":".join([names.translate_container(text.partition(":")[0]), *text.split(":")[1:]])
        for text in host.get("VolumesFrom") or []
    ] or None
    host["Links"] = [_convert_link(text) for text in host.get("Links") or []] or None
    if host.get("Runtime") == default_runtime:
        host["Runtime"] = ""
    for key in ("MaskedPaths", "ReadonlyPaths"):
        if host.get(key):  # what was hidden by default then: today's default hides more
            host[key] = None
    _keep_volumes(host, inspect.get("Mounts") or [])
    if mode.startswith("container:"):  # the other one's
        config.update(Hostname="", Domainname="", ExposedPorts=None)
        host["PortBindings"] = None
    endpoints = render_endpoints(inspect, names)
    first = {name: body for name, body in endpoints.items() if name == mode}
    networking = {"EndpointsConfig": first}
    return {**config, "Image": image, "HostConfig": host, "NetworkingConfig": networking}


def _keep_volumes(host: Json, mounts: list[Json]) -> None:
    """Name the container's anonymous volumes in `host`, so that it doesn't get new ones."""
    asked = {_parse_destination(text) for text in host.get("Binds") or []}
    specs = [dict(spec) for spec in host.get("Mounts") or []]
    by_place = {mount["Destination"]: mount for mount in mounts if mount.get("Type") == "volume"}
    for spec in specs:
        asked.add(spec.get("Target", ""))
        mount = by_place.get(spec.get("Target", ""))
        if spec.get("Type") == "volume" and not spec.get("Source") and mount:
            spec["Source"] = mount["Name"]
    binds = [
        f"{mount['Name']}:{place}" + ("" if mount.get("RW", True) else ":ro")
        for place, mount in by_place.items()
        if place not in asked
    ]
    host["Mounts"] = specs or None
    host["Binds"] = [*(host.get("Binds") or []), *binds] or None


def _parse_destination(bind: str) -> str:
    """Return the destination of `source:destination[:options]`."""
    parts = bind.split(":")
    return parts[1] if len(parts) > 1 else parts[0]


def _convert_link(text: str) -> str:
    """Turn inspect's `/other:/this/alias` into a request's `other:alias`."""
    target, _, alias = text.partition(":")
    return f"{target.removeprefix('/')}:{alias.rpartition('/')[2]}"


def render_endpoints(inspect: Json, names: IdTranslation) -> dict[str, Json]:
    """Return the container's requested settings by network, without assigned addresses."""
    own = inspect["Id"][:_SHORT]
    found = {}
    for network, endpoint in (inspect["NetworkSettings"].get("Networks") or {}).items():
        aliases = [alias for alias in endpoint.get("Aliases") or [] if alias != own]
        found[names.translate_mode(network)] = {
            "IPAMConfig": endpoint.get("IPAMConfig") or None,
            "Links": endpoint.get("Links"),
            "Aliases": aliases or None,
            "DriverOpts": endpoint.get("DriverOpts"),
            **({"GwPriority": endpoint["GwPriority"]} if endpoint.get("GwPriority") else {}),
        }
    return found


def render_later_endpoints(inspect: Json, names: IdTranslation) -> dict[str, Json]:
    """Return the networks to connect after creation: older engines take only one with it."""
    mode = names.translate_mode(inspect["HostConfig"].get("NetworkMode") or "default")
    return {
        name: body
        for name, body in render_endpoints(inspect, names).items()
        if name != mode and not (name in _PREDEFINED and mode in _PREDEFINED)
    }


def _list_references(inspect: Json) -> set[str]:
    """Return the ids and names of the containers that must exist before this one."""
    host = inspect["HostConfig"]
    modes = [host.get(key) or "" for key in ("NetworkMode", "IpcMode", "PidMode")]
    found = {mode.partition(":")[2] for mode in modes if mode.startswith("container:")}
    found |= {text.partition(":")[0] for text in host.get("VolumesFrom") or []}
    return found | {_convert_link(text).partition(":")[0] for text in host.get("Links") or []}


def order_by_need(containers: Sequence[Json]) -> list[Json]:
    """Keep the order, but put each container before those that refer to it."""
    by_name = {}
    for one in containers:
        by_name[one["Id"]] = by_name[name_container(one)] = one
    ordered: dict[str, Json] = {}
    seen: set[str] = set()
    pending = list(reversed(containers))
    while pending:
        one = pending[-1]
        seen.add(one["Id"])
        needed = [by_name[name] for name in sorted(_list_references(one)) if name in by_name]
        if missing := [each for each in needed if each["Id"] not in seen]:
            pending += missing
            continue
        ordered.setdefault(one["Id"], pending.pop())
    return list(ordered.values())


def order_to_start(containers: Sequence[Json]) -> list[Json]:
    """Order containers as they were started, but those with fixed addresses first, so that no other
    container gets such an address.
    """

    def rank(one: Json) -> tuple[bool, str]:
        networks = (one["NetworkSettings"].get("Networks") or {}).values()
        fixed = any((each.get("IPAMConfig") or {}).get("IPv4Address") for each in networks)
        return not fixed, one["State"].get("StartedAt") or ""

    return order_by_need(sorted(containers, key=rank))
