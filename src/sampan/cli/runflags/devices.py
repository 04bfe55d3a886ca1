"""`--device`, `--gpus` and `--security-opt`."""

from __future__ import annotations

import os

from sampan.cli.archive import format_os_error
from sampan.errors import InvalidArgument
from sampan.lib.jsontext import NotJson, decode, encode
from sampan.lib.text.csvfields import split_fields

_PERMISSIONS = frozenset("rwm")


def _is_mode(text: str) -> bool:
    """Return whether the text is a device's permissions: distinct letters out of "rwm"."""
    return bool(text) and set(text) <= _PERMISSIONS and len(set(text)) == len(text)


def parse_device(text: str) -> dict[str, str]:
    """Parse `HOST[:CONTAINER][:rwm]` into the API's DeviceMapping.

    The container path defaults to the host path and the permissions to "rwm". Raises
    InvalidArgument for a malformed value or a relative container path.
    """
    parts = text.split(":")
    if len(parts) > 3 or not parts[0]:
        raise InvalidArgument(f"bad format for path: {text}")
    source = parts[0]
    container_path = parts[0]
    mode = "rwm"
    if len(parts) == 3:
        container_path = parts[1]
        mode = parts[2]
        if not _is_mode(mode):
            raise InvalidArgument(f"bad mode specified: {mode}")
    elif len(parts) == 2:
        if _is_mode(parts[1]):
            mode = parts[1]
        else:
            container_path = parts[1]
    if not (container_path or source).startswith("/"):
        raise InvalidArgument(f"{container_path or source} is not an absolute path")
    return {
        "PathOnHost": source,
        "PathInContainer": os.path.normpath(container_path or source),
        "CgroupPermissions": mode,
    }


def is_cdi(text: str) -> bool:
    """Return whether the text is a Container Device Interface name: vendor.com/class=name."""
    kind, equals, _ = text.partition("=")
    return bool(equals) and "/" in kind and not text.startswith("/")


def split_devices(specs: list[str]) -> tuple[list[dict[str, str]], list[dict[str, object]]]:
    """Split `--device` values into device mappings and Container Device Interface requests.

    All CDI names share one request. Raises InvalidArgument for a malformed mapping.
    """
    mappings = [parse_device(spec) for spec in specs if not is_cdi(spec)]
    names = [spec for spec in specs if is_cdi(spec)]
    return mappings, [{"Driver": "cdi", "DeviceIDs": names}] if names else []


def parse_gpus(text: str) -> dict[str, object]:
    """Parse `all`, a count, or `driver=..,count=..,device=..,capabilities=..,options=..`.

    Returns a DeviceRequest that always has the capability "gpu". `all` is the count -1; without a
    count or devices, the count is 1. Raises ValueError for an unknown or repeated key or a bad
    count.
    """
    request: dict[str, object] = {
        "Driver": "",
        "Count": 0,
        "DeviceIDs": None,
        "Capabilities": [["gpu"]],
        "Options": {},
    }
    seen: set[str] = set()
    for field in split_fields(text):
        key, equals, value = field.partition("=")
        if not equals:
            key = "count"
            value = field
        if key in seen:
            raise ValueError(f"gpu request key '{key}' can be specified only once")
        seen.add(key)
        if key == "count":
            if value not in {"all", "-1"} and not value.isdecimal():
                raise ValueError(
                    f'invalid count ({value}): value must be either "all" or an integer'
                )
            request["Count"] = -1 if value == "all" else int(value)
        elif key == "driver":
            request["Driver"] = value
        elif key == "device":
            request["DeviceIDs"] = value.split(",")
        elif key == "capabilities":
            request["Capabilities"] = [[*value.split(","), "gpu"]]
        elif key == "options":
            pairs = (option.partition("=") for option in value.split(","))
            request["Options"] = {name: setting for name, _, setting in pairs}
        else:
            raise ValueError(f"unexpected key '{key}' in '{field}'")
    if seen.isdisjoint(("count", "device")):
        request["Count"] = 1
    return request


def read_security_options(options: list[str]) -> tuple[list[str], bool]:
    """Return the security options to send, and whether system paths are unmasked.

    `systempaths=unconfined` is not sent. A seccomp profile is read from its local file and sent as
    JSON. Raises InvalidArgument for a malformed option or an unreadable profile.
    """
    resolved: list[str] = []
    unmasked = False
    for option in options:
        key, equals, value = option.partition("=")
        if not equals and option != "no-new-privileges":
            key, equals, value = option.partition(":")
            if not equals:
                raise InvalidArgument(f'Invalid --security-opt: "{option}"')
        if option == "systempaths=unconfined":
            unmasked = True
        elif key == "seccomp" and value not in {"unconfined", "builtin"}:
            resolved.append(f"seccomp={_read_seccomp_profile(value)}")
        else:
            resolved.append(option)
    return resolved, unmasked


def _read_seccomp_profile(path: str) -> str:
    """Read a seccomp profile and return it as compact JSON. Raises InvalidArgument on failure."""

    try:
        with open(path, "rb") as file:
            return encode(decode(file.read()))
    except OSError as error:
        raise InvalidArgument(
            f"opening seccomp profile ({path}) failed: open {path}: {format_os_error(error)}"
        ) from error
    except NotJson as error:
        raise InvalidArgument(f"compacting json for seccomp profile ({path}) failed") from error


def parse_storage_options(options: list[str]) -> dict[str, str]:
    """Convert `key=value` options to a dict. Raises InvalidArgument for an option without "="."""
    if any("=" not in option for option in options):
        raise InvalidArgument("invalid storage option")
    return {key: value for key, _, value in (option.partition("=") for option in options)}
