"""Describe how two container versions differ, without environment variable values. Pure."""

import re

from msgspec.structs import asdict, replace

from sampan.lib.ids import shorten_id
from sampan.wire.containers import CreateRequest
from sampan.wire.extensions.labels import COMPOSE_PREFIX
from sampan.wire.projects.replacement import ReplacedContainer

UNCHANGED = "recreated"
_ANONYMOUS_VOLUME_NAME = re.compile(r"([0-9a-f]{64})?")  # gets a name when a successor inherits it
_DISPLAY_NAMES = {
    "Cmd": "command",
    "Binds": "mounts",
    "ExposedPorts": "ports",
    "PortBindings": "ports",
}
_DISPLAY_NAMES |= {"NetworkingConfig": "networks", "Volumes": "mounts"}
_EXCLUDED_KEYS = frozenset({"ConsoleSize", "Env", "HostConfig", "Image"})


def describe_differences(before: ReplacedContainer, after: ReplacedContainer) -> str:
    """Return a summary such as "image shop:1 -> shop:2, $COLOUR, ports"; "recreated" if equal."""
    old = _read_settings(before.Config)
    new = _read_settings(after.Config)
    differences = _compare_images(before, after)
    differences += [
        _format_setting_name(key) for key in sorted({*old, *new}) if old.get(key) != new.get(key)
    ]
    if {*before.Images[1:]} != {*after.Images[1:]}:
        differences.append("mounted files")
    if {*before.Files} != {*after.Files}:
        differences.append("configs or secrets")
    return ", ".join(dict.fromkeys(differences)) or UNCHANGED


def describe_legacy_differences(before: ReplacedContainer, after: ReplacedContainer) -> str:
    """Describe only image and environment changes, for a record from Sampan's first release.

    Such a record doesn't distinguish the creator's settings from the image's and the engine's
    defaults.
    """
    changed = set(after.Config.Env or ()) - set(before.Config.Env or ())
    names = sorted(f"${variable.partition('=')[0]}" for variable in changed)
    return ", ".join(_compare_images(before, after) + names)


def _compare_images(before: ReplacedContainer, after: ReplacedContainer) -> list[str]:
    """Return ["image OLD -> NEW"], with short IDs if only the ID differs; [] if unchanged."""
    if before.Config.Image != after.Config.Image:
        return [f"image {before.Config.Image} -> {after.Config.Image}"]
    if before.Images[0] != after.Images[0]:
        return [f"image {shorten_id(before.Images[0][7:])} -> {shorten_id(after.Images[0][7:])}"]
    return []


def _read_settings(request: CreateRequest) -> dict[str, object]:
    """Return the settings that are set, with `$NAME` for each environment variable.

    Omits the image, the console size, Compose's labels and anonymous volumes. Ignores the order of
    mounts and the source of image mounts.
    """
    settings = asdict(request) | asdict(request.HostConfig)
    settings |= {f"${variable.partition('=')[0]}": variable for variable in request.Env or ()}
    settings["Binds"] = sorted(request.HostConfig.Binds or ())  # Docker Compose shuffles them
    settings["Mounts"] = {
        mount.Target: replace(mount, Source="") if mount.Type == "image" else mount
        for mount in request.HostConfig.Mounts or ()
        if mount.Type == "image" or not _ANONYMOUS_VOLUME_NAME.fullmatch(mount.Source)
    }
    labels = request.Labels or {}
    settings["Labels"] = {key: labels[key] for key in labels if not key.startswith(COMPOSE_PREFIX)}
    return {key: value for key, value in settings.items() if value and key not in _EXCLUDED_KEYS}


def _format_setting_name(key: str) -> str:
    """Return a key's display name, or else its lowercase words; `$NAME` is unchanged."""
    spaced = re.sub(r"(?<=[a-z])(?=[A-Z])", " ", key).lower()
    return key if key.startswith("$") else _DISPLAY_NAMES.get(key, spaced)
