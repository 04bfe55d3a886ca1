"""A one-off container: a service with changes from the command line. Pure.

It has no restart policy and, unless requested, none of the service's ports and no container name.
Its name is PROJECT-SERVICE-run-<12 hex digits>, the digits being the beginning of its slug.
"""

from collections.abc import Mapping, Sequence
from os.path import normpath
from pathlib import Path
from typing import Any

from sampan.compose.apply.translate import CreateInputs, make_create_body
from sampan.compose.load.canonical import parse_ports
from sampan.compose.load.decode import decode
from sampan.compose.load.shellwords import split
from sampan.compose.model.attributes import Json, ServicePort, VolumeMount
from sampan.compose.model.model import ComposeService, Project
from sampan.compose.model.volume_spec import parse_volume
from sampan.lib.records import LightRecord, replace

SLUG_BYTES = 32
SHORT_SLUG_LENGTH = 12


class OneOffOptions(LightRecord, frozen=True, kw_only=True):
    """Options of `run`; None and empty values keep the service's setting."""

    command: Sequence[str] = ()
    entrypoint: str | None = None
    environment: Mapping[str, str | None] = {}
    labels: Mapping[str, str] = {}
    volumes: Sequence[str] = ()
    ports: Sequence[str] = ()
    service_ports: bool = False
    user: str = ""
    workdir: str = ""
    cap_add: Sequence[str] = ()
    cap_drop: Sequence[str] = ()
    tty: bool = False
    stdin: bool = True
    remove: bool = False
    name: str = ""
    use_aliases: bool = False


def name_oneoff_container(project: Project, service: ComposeService, slug: str) -> str:
    """Return PROJECT-SERVICE-run-SLUG, with the first 12 digits of the slug."""
    return project.separator.join((project.name, service.name, "run", slug[:SHORT_SLUG_LENGTH]))


def apply_run_options(service: ComposeService, options: OneOffOptions, base: str) -> ComposeService:
    """Return the service with the options of `run` applied; paths are relative to `base`.

    Clears the restart policy, container name and scale. The service's ports are retained only with
    `service_ports`. Environment, labels, capabilities and volumes are merged. An entrypoint without
    a command clears the service's command.
    """
    changes: dict[str, Any] = {  # fields of Service, checked by its constructor
        "restart": "no",
        "container_name": "",
        "scale": None,
        "tty": options.tty,
        "stdin_open": options.stdin,
        "ports": _merge_ports(service, options),
        "volumes": _merge_volumes(service, options, base),
        "environment": {**service.environment, **options.environment},
        "labels": {**service.labels, **options.labels},
        "cap_add": (*service.cap_add, *options.cap_add),
        "cap_drop": (*service.cap_drop, *options.cap_drop),
    }
    if service.deploy is not None:
        changes["deploy"] = replace(service.deploy, restart_policy=None, replicas=None)
    if options.command:
        changes["command"] = tuple(options.command)
    if options.entrypoint is not None:
        changes["entrypoint"] = split(options.entrypoint)
        if not options.command:
            changes["command"] = ()
    if options.user:
        changes["user"] = options.user
    if options.workdir:
        changes["working_dir"] = options.workdir
    return replace(service, **changes)


def _merge_ports(service: ComposeService, options: OneOffOptions) -> tuple[ServicePort, ...]:
    """Return the ports of `--publish`, and the service's with `--service-ports`."""
    service_ports = service.ports if options.service_ports else ()
    published = [entry for spec in options.ports for entry in parse_ports(spec)]
    return (*service_ports, *(decode(ServicePort, entry, ("ports",)) for entry in published))


def _merge_volumes(
    service: ComposeService, options: OneOffOptions, base: str
) -> tuple[VolumeMount, ...]:
    """Add the `--volume` mounts, relative to `base`, over the service's by target."""
    mounts = [decode(VolumeMount, parse_volume(spec), ("volumes",)) for spec in options.volumes]
    mounts = [
        replace(volume, source=normpath(Path(base, Path(volume.source).expanduser())))
        if volume.type == "bind"
        else volume
        for volume in mounts
    ]
    targets = {volume.target for volume in mounts}
    return (*(mount for mount in service.volumes if mount.target not in targets), *mounts)


def make_oneoff_body(
    project: Project, service: ComposeService, options: OneOffOptions, inputs: CreateInputs
) -> Json:
    """Return the create request of a one-off container, with its stdin and `--rm` settings."""
    body = make_create_body(project, service, inputs)
    body["AttachStdin"] = options.stdin
    body["StdinOnce"] = options.stdin
    host: Json = body["HostConfig"]
    host["AutoRemove"] = options.remove
    return body
