"""Conversion of API 1.51 responses to later API versions.

The removed fields duplicated other fields or were empty. `EngineCall.response_version` decides
which form a client gets; see docs/compatibility.md.
"""

from collections.abc import Mapping
from typing import Any

PlainJson = dict[str, Any]

LEGACY_FIELDS_REMOVED_IN = (1, 52)
_CONTAINER_ONLY_FIELDS = (  # fields of an image's Config that API 1.50 removed
    *("Hostname", "Domainname", "AttachStdin", "AttachStdout", "AttachStderr"),
    *("Tty", "OpenStdin", "StdinOnce", "Image"),
)
_RETAINED_NETWORK_FIELDS = ("SandboxID", "SandboxKey", "Ports", "Networks")
_OMITEMPTY_CONFIG_FIELDS = (
    *("Cmd", "Entrypoint", "Env", "Labels", "OnBuild", "User", "Volumes", "WorkingDir"),
)
_OMITEMPTY_IMAGE_FIELDS = ("Parent", "Comment", "DockerVersion", "Author")


def adapt_container(plain: PlainJson) -> PlainJson:
    """Return a container's inspect without the default-bridge fields and an empty `OnBuild`."""
    settings = {name: plain["NetworkSettings"][name] for name in _RETAINED_NETWORK_FIELDS}
    config = _drop_empty(plain["Config"], ("OnBuild",))
    return {**plain, "NetworkSettings": settings, "Config": config}


def adapt_image(plain: PlainJson, version: tuple[int, int]) -> PlainJson:
    """Return an image's inspect without the empty members that `version` has dropped.

    From 1.52, `Container` and `ContainerConfig` are removed even if they are set.
    """
    if version < (1, 50):
        return plain
    plain = {**plain, "Config": _drop_empty(plain["Config"], _CONTAINER_ONLY_FIELDS)}
    if version < LEGACY_FIELDS_REMOVED_IN:
        return plain
    adapted = _drop_empty(plain, _OMITEMPTY_IMAGE_FIELDS)
    for name in ("Container", "ContainerConfig"):  # removed from the API in 1.45
        adapted.pop(name, None)
    return {**adapted, "Config": _drop_empty(plain["Config"], _OMITEMPTY_CONFIG_FIELDS)}


def adapt_stats(plain: PlainJson) -> PlainJson:
    """Return a sample of statistics with the member `os_type`, which defaults to "linux"."""
    return {"os_type": "linux", **plain}


def _drop_empty(plain: Mapping[str, Any], names: tuple[str, ...]) -> PlainJson:
    """Return a copy of the object without the fields in `names` that are empty."""
    return {name: value for name, value in plain.items() if value or name not in names}
