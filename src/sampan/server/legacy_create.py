"""Translate create requests of older API versions into the current form. Pure.

Fields that a version didn't have yet are ignored, and that version's defaults apply.
"""

import msgspec

from sampan.errors import InvalidArgument
from sampan.wire.containers import CreateRequest, HostSettings, Mount
from sampan.wire.versions import ApiVersion

RECURSIVE_READ_ONLY_SINCE = ApiVersion(1, 44)  # read-only bind mounts are recursive


def adapt_request(request: CreateRequest, version: ApiVersion) -> CreateRequest:
    """Return the create request as `version` meant it.

    From 1.52, the container's MacAddress is dropped. Before 1.44, the health check's StartInterval
    and newer host settings are dropped, and so are endpoint MAC addresses unless the container has
    one. Raises InvalidArgument for options that Docker refuses in that version.
    """
    if version >= (1, 52):  # the MAC address belongs to an endpoint, not the container
        return msgspec.structs.replace(request, MacAddress="")
    if version >= (1, 45):
        return request
    host = request.HostConfig
    _reject_newer_options(request, host, version)
    if version < (1, 44):
        host = _adapt_host(host, version)
        if health := request.Healthcheck:
            health = msgspec.structs.replace(health, StartInterval=0)
        request = msgspec.structs.replace(request, Healthcheck=health)
        if not request.MacAddress:
            request = _drop_mac_addresses(request)
    return msgspec.structs.replace(request, HostConfig=host)


def list_port_warnings(request: CreateRequest, version: ApiVersion) -> list[str]:
    """Return one warning for all ports with an empty list of bindings; none before API 1.52."""
    bindings = request.HostConfig.PortBindings or {}
    empty = sorted(
        str(port)
        for port, port_bindings in bindings.items()
        if port_bindings is not None and not port_bindings
    )
    if version < (1, 52) or not empty:
        return []
    port_list = ", ".join(empty)
    text = f"Following container port(s) have an empty list of port-bindings: {port_list}. "
    return [
        text + "They are published at random ports; to request that explicitly, use a binding "
        "without a host port"
    ]


def _reject_newer_options(request: CreateRequest, host: HostSettings, version: ApiVersion) -> None:
    """Raise InvalidArgument for options that are too new for a `version` before 1.45.

    These are a volume subpath and, before 1.44, several endpoints or ReadOnlyForceRecursive.
    """
    endpoints = request.NetworkingConfig.EndpointsConfig or {}
    if version < (1, 44) and len(endpoints) > 1:
        names = ", ".join(endpoints)
        raise InvalidArgument(
            f"Container cannot be created with multiple network endpoints: {names}"
        )
    for mount in host.Mounts or ():
        if mount.VolumeOptions and mount.VolumeOptions.Subpath:
            raise InvalidArgument("VolumeOptions.Subpath needs API v1.45 or newer")
        forced = mount.BindOptions and mount.BindOptions.ReadOnlyForceRecursive
        if version < (1, 44) and forced:
            raise InvalidArgument("BindOptions.ReadOnlyForceRecursive needs API v1.44 or newer")


def _drop_mac_addresses(request: CreateRequest) -> CreateRequest:
    """Return the request without its endpoints' MAC addresses, which old versions ignored."""
    endpoints = {
        name: msgspec.structs.replace(settings, MacAddress="")
        for name, settings in (request.NetworkingConfig.EndpointsConfig or {}).items()
    }
    networking = msgspec.structs.replace(request.NetworkingConfig, EndpointsConfig=endpoints)
    return msgspec.structs.replace(request, NetworkingConfig=networking)


def _adapt_host(host: HostSettings, version: ApiVersion) -> HostSettings:
    """Return the host settings as a client of this API version means them.

    Drops Annotations before 1.43, ConsoleSize and newer mount options before 1.42, and AutoRemove
    before 1.25. Before 1.40, IpcMode defaults to "shareable".
    """
    changes: dict[str, object] = {}
    if version < (1, 43):
        changes["Annotations"] = None
    if version < (1, 42):
        changes["ConsoleSize"] = None
        changes["Mounts"] = host.Mounts and [_adapt_mount(mount, version) for mount in host.Mounts]
    if version < (1, 40):
        changes["IpcMode"] = host.IpcMode or "shareable"
    if version < (1, 25):
        changes["AutoRemove"] = False  # clients removed the container themselves
    return msgspec.structs.replace(host, **changes)


def _adapt_mount(mount: Mount, version: ApiVersion) -> Mount:
    """Drop CreateMountpoint, NonRecursive before 1.40, and other types' volume or tmpfs options."""
    bind = mount.BindOptions
    if bind is not None:
        is_always_recursive = version < (1, 40)
        bind = msgspec.structs.replace(
            bind, CreateMountpoint=False, NonRecursive=bind.NonRecursive and not is_always_recursive
        )
    return msgspec.structs.replace(
        mount,
        BindOptions=bind,
        VolumeOptions=mount.VolumeOptions if mount.Type == "volume" else None,
        TmpfsOptions=mount.TmpfsOptions if mount.Type == "tmpfs" else None,
    )
