"""Classify a stack's mounts, and name its anonymous volumes. Pure.

On one server, a new container inherits the anonymous volumes of its predecessor. A task does not,
so a service with a single replica gets named volumes instead.
"""

import posixpath
import re
from collections.abc import Collection, Mapping

from sampan.compose.model.attributes import Json, VolumeMount
from sampan.compose.model.model import ComposeService, ComposeVolume, Project
from sampan.compose.plan.ordering import is_awaited
from sampan.compose.stack.atomic.findings import StackFindings, describe_service
from sampan.compose.stack.atomic.state import ObservedStack, list_spec_mounts
from sampan.lib.records import replace

_NETWORK_TYPES = frozenset({"nfs", "nfs4", "cifs", "smb3", "ceph", "glusterfs", "lustre"})


def is_global(service: ComposeService) -> bool:
    return service.deploy is not None and service.deploy.mode.startswith("global")


def is_job(project: Project, service: ComposeService) -> bool:
    """Return whether the service runs to completion: a migration, cron job or swarm job."""
    has_job_mode = service.deploy is not None and service.deploy.mode.endswith("-job")
    return has_job_mode or bool(service.schedule) or is_awaited(project, service.name)


def is_moving(volume: ComposeVolume) -> bool:
    return "move" in volume.driver_opts


def is_network_volume(volume: ComposeVolume) -> bool:
    options = volume.driver_opts
    if volume.driver not in {"", "local"}:
        return True
    return options.get("type") in _NETWORK_TYPES or "addr=" in options.get("o", "")


def is_writable_data(mount: VolumeMount) -> bool:
    """Return whether the mount is a writable named volume or host path, other than a socket."""
    is_socket = mount.type == "bind" and mount.source.endswith((".sock", ".socket"))
    return bool(mount.source) and not (mount.read_only or is_socket)


def list_named_volumes(project: Project, service: ComposeService) -> list[ComposeVolume]:
    mounts = [mount for mount in service.volumes if mount.type == "volume" and mount.source]
    return [project.volumes[mount.source] for mount in mounts]


def list_replaced_paths(service: ComposeService) -> set[str]:
    """Return the paths at which the service mounts anything but an anonymous volume."""
    paths = [mount.target for mount in service.volumes if mount.source or mount.type != "volume"]
    paths += [entry.partition(":")[0] for entry in service.tmpfs]
    return set(map(posixpath.normpath, paths))


def make_volume_name(stack: str, service: str, path: str) -> str:
    """Return the name that replaces an anonymous volume, such as `shop_db_var-lib-mysql`."""
    # Other characters are escaped, so that two paths never get the same name.
    escaped = re.sub(r"[^A-Za-z0-9/]", lambda match: f".{ord(match[0]):x}", path.strip("/"))
    return f"{stack}_{service}_{escaped.replace('/', '-')}"


def map_generated_volumes(stack: str, spec: Json) -> dict[str, str]:
    """Return, by path, the volumes that replace a deployed service's anonymous volumes."""
    service = spec["Name"].removeprefix(f"{stack}_")
    return {
        mount["Target"]: mount["Source"]
        for mount in list_spec_mounts(spec)
        if mount.get("Source") == make_volume_name(stack, service, mount["Target"])
    }


def name_anonymous_volumes(
    project: Project,
    image_volumes: Mapping[str, Collection[str]],
    state: ObservedStack,
    findings: StackFindings,
) -> Project:
    """Return the project with named volumes; `image_volumes` has each service's VOLUME paths."""
    services = dict(project.services)
    volumes = dict(project.volumes)
    for name, service in project.services.items():
        if is_job(project, service):
            continue
        mounts = {posixpath.normpath(mount.target): mount for mount in service.volumes}
        paths = {*mounts, *map(posixpath.normpath, image_volumes[name])}
        for path in sorted(paths - list_replaced_paths(service)):
            volume = make_volume_name(project.name, name, path)
            subject = f"{describe_service(service)}: the anonymous volume at {path}"
            declaration = f"mount a volume with `name: {volume}` there"
            if service.replicas <= 1 or is_global(service):
                mount = mounts.get(path, VolumeMount(type="volume", target=path))
                mounts[path] = replace(mount, source=volume)
                volumes[volume] = ComposeVolume(name=volume)
                if not state.list_users(volume):
                    findings.warnings.append(
                        f"{subject} becomes a named volume. To use it with Compose, {declaration}"
                    )
            elif state.list_users(volume):
                findings.refuse(
                    f"{subject} would be empty with several replicas",
                    f"{declaration} to share the data, or a tmpfs to do without it",
                )
            else:
                findings.warnings.append(f"{subject} is empty in each new task")
        services[name] = replace(service, volumes=tuple(mounts.values()))
    return replace(project, services=services, volumes=volumes)
