"""Volumes of a task definition and the mount points of its containers.

named volume   dockerVolumeConfiguration, shared by the tasks of one machine
anonymous      a volume of the task
bind           host path
tmpfs          linuxParameters (ecs_linux)
"""

import re
from typing import Any

from sampan.compose.convert.report import ConversionReport, drop_empty
from sampan.compose.convert.settings import report_mount_settings
from sampan.compose.model.model import ComposeService, ComposeVolume, Project

_INVALID_NAME_CHARS = re.compile(r"[^A-Za-z0-9_-]+")


class TaskVolumes:
    """The volume definitions of one task, collected while its mounts are converted."""

    def __init__(self, project: Project, report: ConversionReport) -> None:
        self._project = project
        self._report = report
        self._definitions: dict[str, dict[str, Any]] = {}

    @property
    def definitions(self) -> list[dict[str, Any]]:
        return [{"name": name, **volume} for name, volume in self._definitions.items()]

    def _add(self, name: str, definition: dict[str, Any]) -> str:
        """Define a volume and return its sanitized name.

        An identical definition is reused; a different one with the same name gets a numeric suffix.
        """
        name = _INVALID_NAME_CHARS.sub("-", name).strip("-")[:250]
        base = name
        count = 1
        while self._definitions.get(name, definition) != definition:
            count += 1
            name = f"{base}-{count}"
        self._definitions[name] = definition
        return name

    def convert_mounts(self, service: ComposeService) -> list[dict[str, Any]]:
        """Return the service's mount points, and define the volumes that they refer to.

        Skips tmpfs mounts. Reports unsupported mount types, subpaths and bind options as dropped,
        and that a bind's source must exist on every host.
        """
        mount_points = []
        for mount in service.volumes:
            key = f"volumes.{mount.target}"
            report_mount_settings(service, mount, self._report)
            match mount.type:
                case "volume" if mount.source:
                    volume = self._project.volumes.get(mount.source, ComposeVolume())
                    name = self._add(mount.source, self._convert_named(mount.source, volume))
                    if mount.volume and mount.volume.subpath:
                        self._report.add_dropped(
                            service.name, f"{key}.subpath", "only whole volumes can be mounted"
                        )
                case "volume":
                    name = self._add(f"{service.name}{mount.target}", {})
                case "bind":
                    self._report.add_changed(
                        service.name, key, f"{mount.source} must exist on every host"
                    )
                    name = self._add(f"host{mount.source}", {"host": {"sourcePath": mount.source}})
                    if mount.bind and (mount.bind.propagation or mount.bind.selinux):
                        self._report.add_dropped(
                            service.name, f"{key}.bind", "bind mount options are not supported"
                        )
                case "tmpfs":
                    continue
                case _:
                    self._report.add_dropped(
                        service.name, key, f"unsupported mount type {mount.type}"
                    )
                    continue
            read_only = mount.read_only or None
            point = {"sourceVolume": name, "containerPath": mount.target, "readOnly": read_only}
            mount_points.append(drop_empty(point))
        return mount_points

    def _convert_named(self, key: str, volume: ComposeVolume) -> dict[str, Any]:
        """Return a shared `dockerVolumeConfiguration`, autoprovisioned unless external.

        Reports that each host has its own copy, and that an external volume must exist.
        """
        if volume.external:
            self._report.add_changed("", f"volumes.{key}.external", "must exist on every host")
        self._report.add_changed(
            "", f"volumes.{key}", "each host has its own copy: edit the definition to use EFS"
        )
        return {
            "dockerVolumeConfiguration": drop_empty(
                {
                    "scope": "shared",
                    "autoprovision": not volume.external,
                    "driver": volume.driver or "local",
                    "driverOpts": dict(volume.driver_opts),
                    "labels": dict(volume.labels),
                }
            )
        }
