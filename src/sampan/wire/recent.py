"""Conversion of API 1.51 responses to later API versions.

The removed fields duplicated other fields or were empty. `EngineCall.answers` decides which
form a client gets; see docs/compatibility.md.
"""

from collections.abc import Mapping
from typing import Any

Plain = dict[str, Any]

SINCE = (1, 52)
_CONTAINERS_ONLY = (  # fields of an image's Config that API 1.50 removed
    *("Hostname", "Domainname", "AttachStdin", "AttachStdout", "AttachStderr"),
    *("Tty", "OpenStdin", "StdinOnce", "Image"),
)
_NETWORK_SETTINGS = ("SandboxID", "SandboxKey", "Ports", "Networks")
_IMAGE_CONFIG = (
    *("Cmd", "Entrypoint", "Env", "Labels", "OnBuild", "User", "Volumes", "WorkingDir"),
)
_IMAGE = ("Parent", "Comment", "DockerVersion", "Author")


def adapt_container(plain: Plain) -> Plain:
    """Return a container's inspect data without the legacy default-bridge fields."""
    settings = {name: plain["NetworkSettings"][name] for name in _NETWORK_SETTINGS}
    config = _drop_empty(plain["Config"], ("OnBuild",))
    return {**plain, "NetworkSettings": settings, "Config": config}


def adapt_image(plain: Plain, version: tuple[int, int]) -> Plain:
    """Return an image's inspect without the empty members that `version` has dropped."""
    if version < (1, 50):
        return plain
    plain = {**plain, "Config": _drop_empty(plain["Config"], _CONTAINERS_ONLY)}
    if version < SINCE:
        return plain
    adapted = _drop_empty(plain, _IMAGE)
    for name in ("Container", "ContainerConfig"):  # removed from the API in 1.45
        adapted.pop(name, None)
    return {**adapted, "Config": _drop_empty(plain["Config"], _IMAGE_CONFIG)}


def adapt_stats(plain: Plain) -> Plain:
    """Return a sample of statistics with the member `os_type`."""
    return {"os_type": "linux", **plain}


def _drop_empty(plain: Mapping[str, Any], empty: tuple[str, ...]) -> Plain:
    """Return a copy of the object without the fields in `names` that are empty."""
    return {name: value for name, value in plain.items() if value or name not in empty}
