"""Add host-dependent parts to a container's OCI spec: CDI devices and a time namespace."""

import os
from collections.abc import Container
from typing import Any

from msgspec import field

from sampan.errors import Unsupported
from sampan.lib.structs import BaseComponent
from sampan.linux.privileges import read_privileges
from sampan.runtime.runtimes import Runtimes, read_features
from sampan.wire.containers import HostSettings


class SpecAdditions(BaseComponent, kw_only=True):
    """`cdi_directories` are the CDI spec directories, lowest priority first. All methods block."""

    runtimes: Runtimes
    cdi_directories: tuple[str, ...] = ()
    time_namespaces: bool = True
    _features: dict[str, dict[str, Any]] = field(default_factory=dict)

    def apply(
        self, spec: dict[str, Any], host: HostSettings, mount_destinations: Container[str]
    ) -> None:
        """Add a time namespace, if supported, and the requested CDI devices to `spec`.

        There is no time namespace in a user namespace or with a shared PID namespace. A rootless
        engine drops the device cgroup rules of a container with CDI devices. `mount_destinations`
        are those of the container's own mounts. Raises Internal for an unresolvable CDI device, and
        Unsupported if the runtime cannot move a device's network interface.
        """
        linux = spec["linux"]
        in_user_namespace = "uidMappings" in linux or read_privileges().ids is not None
        # With a time namespace, crun creates a PID namespace even if the spec has none, and fails
        # after joining one.
        has_new_pid_namespace = {"type": "pid"} in linux["namespaces"]
        wants_time_namespace = (
            self.time_namespaces and not in_user_namespace and has_new_pid_namespace
        )
        if wants_time_namespace and "time" in self._get_features(host).get("namespaces", ()):
            linux["namespaces"].append({"type": "time"})
        if not host.DeviceRequests:
            return
        from sampan.runtime.cdi import edits, files, requests  # few containers have devices

        device_edits = requests.collect_edits(
            host.DeviceRequests, files.read_catalog(self.cdi_directories)
        )
        edits.apply_edits(
            spec, device_edits, mount_destinations=mount_destinations, bind_nodes=in_user_namespace
        )
        if read_privileges().ids:  # a user namespace cannot set device cgroup rules
            linux["resources"]["devices"].clear()
        if "netDevices" in linux and "netDevices" not in self._get_features(host):
            raise Unsupported(
                "the container's runtime can't move the network interface of a CDI device",
                hint="this needs an OCI 1.3 runtime, such as runc 1.4",
            )

    def list_devices(self) -> tuple[list[str], list[str]]:
        """Return the names of the host's CDI devices, and warnings about their files."""
        if not any(map(os.path.isdir, self.cdi_directories)):
            return [], []
        from sampan.runtime.cdi.files import read_catalog

        catalog = read_catalog(self.cdi_directories)
        return sorted(catalog.devices), [f"WARNING: CDI: {error}" for error in catalog.errors]

    def _get_features(self, host: HostSettings) -> dict[str, Any]:
        """Return the Linux features of the container's runtime, cached per runtime."""
        path = self.runtimes.get(host.Runtime).path
        if path not in self._features:
            self._features[path] = read_features(path)
        return self._features[path]
