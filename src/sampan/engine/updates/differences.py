"""Name what differs between two versions of a container, without any variable's value. Pure."""

import re

from msgspec.structs import asdict

from sampan.lib.ids import short
from sampan.lib.labels import COMPOSE
from sampan.wire.containers import CreateRequest
from sampan.wire.replacement import ReplacedContainer

_ANONYMOUS = re.compile(r"([0-9a-f]{64})?")  # such a volume gets its name when it is passed on
_WORDS = {"Cmd": "command", "Binds": "mounts", "ExposedPorts": "ports", "PortBindings": "ports"}
_WORDS |= {"NetworkingConfig": "networks", "Volumes": "mounts"}


def describe_differences(before: ReplacedContainer, after: ReplacedContainer) -> str:
    """Return words such as "image shop:1 -> shop:2, $COLOUR, ports"."""
    old, new = _read_settings(before.Config), _read_settings(after.Config)
    found = [_name(key) for key in sorted({*old, *new}) if old.get(key) != new.get(key)]
    if before.Config.Image != after.Config.Image:
        found.insert(0, f"image {before.Config.Image} -> {after.Config.Image}")
    elif before.Images != after.Images:
        found.insert(0, f"image {short(before.Images[0][7:])} -> {short(after.Images[0][7:])}")
    if {*before.Files} != {*after.Files}:
        found.append("configs or secrets")
    return ", ".join(dict.fromkeys(found)) or "recreated"


def _read_settings(request: CreateRequest) -> dict[str, object]:
    found = asdict(request) | (asdict(request.HostConfig) if request.HostConfig else {})
    found |= {f"${one.partition('=')[0]}": one for one in request.Env or ()}
    mounts = request.HostConfig.Mounts if request.HostConfig else None
    found["Mounts"] = [one for one in mounts or () if not _ANONYMOUS.fullmatch(one.Source)]
    found["Labels"] = {k: v for k, v in (request.Labels or {}).items() if not k.startswith(COMPOSE)}
    return {k: v for k, v in found.items() if v and k not in {"Env", "HostConfig", "Image"}}


def _name(key: str) -> str:
    words = re.sub(r"(?<=[a-z])(?=[A-Z])", " ", key).lower()
    return key if key.startswith("$") else _WORDS.get(key, words)
