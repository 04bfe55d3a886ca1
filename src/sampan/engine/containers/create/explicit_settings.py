"""Separate the settings given by a container's creator from those of its image. Pure.

`inspect` shows both merged, and management UIs send that back to recreate a container. If it all
counted as the creator's, the image's command would survive image updates, and the image's labels
would control the engine.
"""

import re
from typing import TypeVar

from msgspec.structs import replace

from sampan.engine.containers.create.resolve import merge_argv
from sampan.oci.image_config import ImageRunConfig
from sampan.wire.containers import ContainerConfig, HealthConfig
from sampan.wire.extensions.labels import drop_inherited

Settings = TypeVar("Settings", bound=ContainerConfig)
Value = TypeVar("Value")

SHORT_ID = re.compile("[0-9a-f]{12}")


def extract_explicit_settings(request: ContainerConfig, image: ImageRunConfig) -> ContainerConfig:
    """Return a request's `Config`; if it was copied from `inspect`, without the image's part.

    A copy is recognized by the image's PATH, or by a container's short id as the host name.
    """
    config = ContainerConfig(
        **{key: getattr(request, key) for key in ContainerConfig.__struct_fields__}
    )
    has_path = any(
        variable.startswith("PATH=") and variable in (config.Env or ())
        for variable in image.Env or ()
    )
    if not (has_path or SHORT_ID.fullmatch(config.Hostname)):
        return config
    entrypoint, command = merge_argv(config, image)  # some clients already omit the image's
    return subtract_image(replace(config, Entrypoint=entrypoint, Cmd=command), image)


def subtract_image(merged: Settings, image: ImageRunConfig) -> Settings:
    """Return the minimal settings that produce `merged` when merged with this image.

    Inherited values become unset; the health check is compared field by field. An entrypoint of
    `[""]` records that the image's entrypoint or command was removed.
    """
    entrypoint = merged.Entrypoint
    command = merged.Cmd
    if (entrypoint or []) == (image.Entrypoint or []) and (command or not image.Cmd):
        entrypoint = None
        command = _drop_if_inherited(command, image.Cmd)
    elif entrypoint is None:  # an explicit entrypoint also hides the image's command
        entrypoint = [""]
    health = merged.Healthcheck
    if health and image.Healthcheck:
        names = HealthConfig.__struct_fields__
        differing = (
            name for name in names if getattr(health, name) != getattr(image.Healthcheck, name)
        )
        health = _drop_if_inherited(
            HealthConfig(**{name: getattr(health, name) for name in differing}), HealthConfig()
        )
    ports = merged.ExposedPorts or {}
    volumes = merged.Volumes or {}
    return replace(
        merged,
        User=_drop_if_inherited(merged.User, image.User) or "",
        Env=[variable for variable in merged.Env or () if variable not in (image.Env or ())]
        or None,
        Entrypoint=entrypoint,
        Cmd=command,
        ExposedPorts={key: {} for key in ports if key not in (image.ExposedPorts or ())} or None,
        Volumes={key: {} for key in volumes if key not in (image.Volumes or ())} or None,
        Labels=drop_inherited(merged.Labels or {}, image.Labels or {}),
        WorkingDir=_drop_if_inherited(merged.WorkingDir, image.WorkingDir) or "",
        StopSignal=_drop_if_inherited(merged.StopSignal, image.StopSignal) or "",
        Shell=_drop_if_inherited(merged.Shell, image.Shell),
        Healthcheck=health,
    )


def _drop_if_inherited(value: Value, inherited: Value) -> Value | None:
    """Return `value`, or None if it equals the inherited value."""
    return None if value == inherited else value
