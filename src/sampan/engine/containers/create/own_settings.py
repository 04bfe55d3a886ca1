"""Separate the settings given by a container's creator from those of its image. Pure.

`inspect` shows both merged, and management UIs send that back to recreate a container. If it all
counted as the creator's, the image's command would survive image updates, and the image's labels
would control the engine.
"""

import re
from typing import TypeVar

from msgspec.structs import replace

from sampan.engine.containers.create.resolve import merge_argv
from sampan.lib.labels import drop_inherited
from sampan.oci.image_config import ImageRunConfig
from sampan.wire.containers import ContainerConfig, HealthConfig

Settings = TypeVar("Settings", bound=ContainerConfig)
Value = TypeVar("Value")

SHORT_ID = re.compile("[0-9a-f]{12}")


def read_own_settings(request: ContainerConfig, image: ImageRunConfig) -> ContainerConfig:
    """Return a request's `Config`; if it was copied from `inspect`, without the image's part.

    A copy is recognized by the image's PATH, or by a container's short id as the host name.
    """
    own = ContainerConfig(
        **{key: getattr(request, key) for key in ContainerConfig.__struct_fields__}
    )
    has_path = any(
        variable.startswith("PATH=") and variable in (own.Env or ()) for variable in image.Env or ()
    )
    if not (has_path or SHORT_ID.fullmatch(own.Hostname)):
        return own
    entrypoint, command = merge_argv(own, image)  # some clients already omit the image's
    return subtract_image(replace(own, Entrypoint=entrypoint, Cmd=command), image)


def subtract_image(merged: Settings, image: ImageRunConfig) -> Settings:
    """Return the minimal settings that produce `merged` when merged with this image."""
    entrypoint = merged.Entrypoint
    command = merged.Cmd
    if (entrypoint or []) == (image.Entrypoint or []) and (command or not image.Cmd):
        entrypoint = None
        command = _differ(command, image.Cmd)
    elif entrypoint is None:  # an explicit entrypoint also hides the image's command
        entrypoint = [""]
    health = merged.Healthcheck
    if health and image.Healthcheck:
        names = HealthConfig.__struct_fields__
        differing = (n for n in names if getattr(health, n) != getattr(image.Healthcheck, n))
        health = _differ(HealthConfig(**{n: getattr(health, n) for n in differing}), HealthConfig())
    ports = merged.ExposedPorts or {}
    volumes = merged.Volumes or {}
    return replace(
        merged,
        User=_differ(merged.User, image.User) or "",
        Env=[variable for variable in merged.Env or () if variable not in (image.Env or ())]
        or None,
        Entrypoint=entrypoint,
        Cmd=command,
        ExposedPorts={key: {} for key in ports if key not in (image.ExposedPorts or ())} or None,
        Volumes={key: {} for key in volumes if key not in (image.Volumes or ())} or None,
        Labels=drop_inherited(merged.Labels or {}, image.Labels or {}),
        WorkingDir=_differ(merged.WorkingDir, image.WorkingDir) or "",
        StopSignal=_differ(merged.StopSignal, image.StopSignal) or "",
        Shell=_differ(merged.Shell, image.Shell),
        Healthcheck=health,
    )


def _differ(value: Value, inherited: Value) -> Value | None:
    """Return `value`, or None if it equals the inherited value."""
    return None if value == inherited else value
