"""Go types of the API's JSON objects, and the zero values of omitted fields.

Docker runs an inspect template over typed values first: nil slices print as `[]`, nil maps as
`map[]`, and members that were left out as empty still exist. JSON alone can't tell a struct from a
map, so the names of the maps are listed here.
"""

from sampan.cli.type_hints import Mapping
from sampan.lib.gotemplate.values import GoStruct, NilList, NilMap

MAP_FIELDS = frozenset(
    {
        "Annotations",
        "AuxiliaryAddresses",
        "Containers",
        "Data",
        "DriverOpts",
        "ExposedPorts",
        "Labels",
        "Networks",
        "Options",
        "PortBindings",
        "Ports",
        "Runtimes",
        "Status",
        "StorageOpt",
        "Sysctls",
        "Tmpfs",
        "Volumes",
    }
)
LIST_FIELDS = frozenset(
    {
        "Aliases",
        "Args",
        "Binds",
        "BlkioDeviceReadBps",
        "BlkioDeviceReadIOps",
        "BlkioDeviceWriteBps",
        "BlkioDeviceWriteIOps",
        "BlkioWeightDevice",
        "CapAdd",
        "CapDrop",
        "Cmd",
        "DNSNames",
        "DeviceCgroupRules",
        "DeviceRequests",
        "Devices",
        "Dns",
        "DnsOptions",
        "DnsSearch",
        "Entrypoint",
        "Env",
        "ExecIDs",
        "ExtraHosts",
        "GroupAdd",
        "Links",
        "MaskedPaths",
        "OnBuild",
        "ReadonlyPaths",
        "RepoDigests",
        "RepoTags",
        "SecondaryIPAddresses",
        "SecondaryIPv6Addresses",
        "SecurityOpt",
        "Shell",
        "Ulimits",
        "VolumesFrom",
    }
)

# Go's spelling of a field -> the JSON name.
GO_FIELD_NAMES = {
    "APIVersion": "ApiVersion",
    "DNS": "Dns",
    "DNSOptions": "DnsOptions",
    "DNSSearch": "DnsSearch",
    "ID": "Id",
    "NanoCPUs": "NanoCpus",
}

# Members with `omitempty`, by the object they belong to; "" is the inspected object itself.
OMITTED_DEFAULTS: dict[str, dict[str, object]] = {
    "": {
        "SizeRw": None,
        "SizeRootFs": None,
        "GraphDriver": GoStruct({"Data": NilMap(), "Name": ""}),
        "Variant": "",
        "OsVersion": "",
        "Comment": "",
        "Container": "",
        "ContainerConfig": None,
        "Status": NilMap(),
        "ClusterVolume": None,
        "UsageData": None,
        "Peers": NilList(),
        "Services": NilMap(),
        "EnableIPv4": False,
        "Descriptor": None,
        "Manifests": NilList(),
        "ImageManifestDescriptor": None,
    },
    "State": {"Health": None},
    "Config": {
        "ExposedPorts": NilMap(),
        "Healthcheck": None,
        "ArgsEscaped": False,
        "NetworkDisabled": False,
        "MacAddress": "",
        "StopSignal": "",
        "StopTimeout": None,
        "Shell": NilList(),
    },
    "HostConfig": {
        "Annotations": NilMap(),
        "Tmpfs": NilMap(),
        "StorageOpt": NilMap(),
        "Sysctls": NilMap(),
        "Runtime": "",
        "Init": None,
        "Mounts": NilList(),
        "KernelMemory": 0,
        "KernelMemoryTCP": 0,
    },
    "Mounts": {"Name": "", "Driver": ""},
    "IPAM": {"Options": NilMap()},
    "Labels": {},
}


# Go's field order, for objects that engines send in a different order. It affects `json` output.
FIELD_ORDER = {
    "Healthcheck": ("Test", "Interval", "Timeout", "StartPeriod", "StartInterval", "Retries"),
}


# The members of an image's Config that Docker's clients know. Engines add more, always empty.
IMAGE_CONFIG_FIELDS = (
    *("User", "ExposedPorts", "Env", "Entrypoint", "Cmd", "Volumes", "WorkingDir", "Labels"),
    *("StopSignal", "ArgsEscaped", "Healthcheck", "OnBuild", "Shell"),
)


def _make_nil(key: str) -> object:
    """Return Go's nil for the JSON member `key`: a nil list, a nil map, or None."""
    if key in LIST_FIELDS:
        return NilList()
    return NilMap() if key in MAP_FIELDS else None


def to_go_value(value: object, key: str = "", parent: str = "") -> object:
    """Convert decoded JSON to Go's types for a template.

    `value` is the field `key` of `parent`. Null becomes a nil list or map for a known field. An
    object remains a dict if Go has a map there; otherwise it becomes a GoStruct that also has its
    omitted fields and Go's spellings.
    """
    if value is None:
        return _make_nil(key)
    if isinstance(value, list):
        return [to_go_value(member, key, parent) for member in value]
    if not isinstance(value, dict):
        return value
    if key in MAP_FIELDS or (key, parent) == ("Config", "LogConfig"):
        return {name: to_go_value(member) for name, member in value.items()}
    names = [name for name in FIELD_ORDER.get(key, ()) if name in value]
    names += [name for name in value if name not in names]
    members = {name: to_go_value(value[name], name, key) for name in names}
    if not key and "RootFS" in value and value.get("Config"):
        members["Config"] = _convert_image_config(value["Config"])
    return GoStruct(members, _make_defaults(key, members))


def _convert_image_config(config: Mapping[str, object]) -> GoStruct:
    """Convert an image's Config. Templates can access its empty fields, but do not print them."""
    members = {name: to_go_value(value, name, "Config") for name, value in config.items()}
    printed = {name: members[name] for name in IMAGE_CONFIG_FIELDS if config.get(name)}
    return GoStruct(printed, {**_make_defaults("Config", printed), **members})


def _make_defaults(key: str, members: Mapping[str, object]) -> dict[str, object]:
    """Return a template's extra fields for an object: zero values and Go spellings."""
    aliases = {
        go_name: members[name] for go_name, name in GO_FIELD_NAMES.items() if name in members
    }
    return {**OMITTED_DEFAULTS.get(key, {}), **aliases}
