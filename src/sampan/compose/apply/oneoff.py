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
SHORT = 12


class OneOff(LightRecord, frozen=True, kw_only=True):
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
    return project.separator.join((project.name, service.name, "run", slug[:SHORT]))


def apply_choices(service: ComposeService, choices: OneOff, base: str) -> ComposeService:
    """Return the service with the options of `run` applied; paths are relative to `base`."""
    changes: dict[str, Any] = {  # fields of Service, checked by its constructor
        "restart": "no",
        "container_name": "",
        "scale": None,
        "tty": choices.tty,
        "stdin_open": choices.stdin,
        "ports": _merge_ports(service, choices),
        "volumes": _merge_volumes(service, choices, base),
        "environment": {**service.environment, **choices.environment},
        "labels": {**service.labels, **choices.labels},
        "cap_add": (*service.cap_add, *choices.cap_add),
        "cap_drop": (*service.cap_drop, *choices.cap_drop),
    }
    if service.deploy is not None:
        changes["deploy"] = replace(service.deploy, restart_policy=None, replicas=None)
    if choices.command:
        changes["command"] = tuple(choices.command)
    if choices.entrypoint is not None:
        changes["entrypoint"] = split(choices.entrypoint)
        if not choices.command:
            changes["command"] = ()
    if choices.user:
        changes["user"] = choices.user
    if choices.workdir:
        changes["working_dir"] = choices.workdir
    return replace(service, **changes)


def _merge_ports(service: ComposeService, choices: OneOff) -> tuple[ServicePort, ...]:
    """Return the ports of `--publish`, and the service's with `--service-ports`."""
    own = service.ports if choices.service_ports else ()
    given = [entry for spec in choices.ports for entry in parse_ports(spec)]
    return (*own, *(decode(ServicePort, entry, ("ports",)) for entry in given))


def _merge_volumes(service: ComposeService, choices: OneOff, base: str) -> tuple[VolumeMount, ...]:
    """Add the `--volume` mounts, relative to `base`, over the service's by target."""
    given = [decode(VolumeMount, parse_volume(spec), ("volumes",)) for spec in choices.volumes]
    given = [
        replace(volume, source=normpath(Path(base, Path(volume.source).expanduser())))
        if volume.type == "bind"
        else volume
        for volume in given
    ]
    targets = {volume.target for volume in given}
    return (*(v for v in service.volumes if v.target not in targets), *given)


def make_oneoff_body(
    project: Project, service: ComposeService, choices: OneOff, around: CreateInputs
) -> Json:
    """Return the create request of a one-off container, with its stdin and `--rm` settings."""
    body = make_create_body(project, service, around)
    body["AttachStdin"] = choices.stdin
    body["StdinOnce"] = choices.stdin
    host: Json = body["HostConfig"]
    host["AutoRemove"] = choices.remove
    return body
