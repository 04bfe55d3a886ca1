"""Render a project in the stack file format, as `docker stack config` prints it. Pure.

The output is input for `stack deploy`, including Docker's, whose schema is stricter than Compose's.
Only external resources get a name; stacks name the others themselves.
"""

from typing import Any

from sampan.compose.model.model import Project
from sampan.compose.model.render import render_project

STACK_FILE_VERSION = "3.13"  # the newest schema version, which supports every key
SECRETS_DIR = "/run/secrets"
YamlMapping = dict[str, Any]  # a mapping that will be serialized as YAML


def render_stack(project: Project, version: str) -> YamlMapping:
    """Return the project in the stack file format, without its name.

    `version` is the file's version, or "" for `STACK_FILE_VERSION`.
    """
    rendered = render_project(project)
    rendered.pop("name", None)
    for service in rendered["services"].values():
        _reshape_service(service)
    for kind in ("networks", "volumes", "secrets", "configs"):
        for key, value in rendered.get(kind, {}).items():
            if value.get("external"):
                rendered[kind][key] = {"name": key, **value}
    return {"version": version or STACK_FILE_VERSION, **rendered}


def _reshape_service(service: YamlMapping) -> None:
    """Rewrite a rendered service in place to the forms that `stack config` prints.

    Hosts become `name:address`, published ports ints and `cpus` strings. A secret's default target
    is dropped, and mounts are reshaped.
    """
    if hosts := service.get("extra_hosts"):
        service["extra_hosts"] = [host.replace("=", ":", 1) for host in hosts]
    for port in service.get("ports", ()):
        if str(port.get("published", "")).isdecimal():
            port["published"] = int(port["published"])
    for secret in service.get("secrets", ()):
        if secret.get("target") == f"{SECRETS_DIR}/{secret['source']}":
            del secret["target"]
    for volume in service.get("volumes", ()):
        _reshape_mount(volume)
    resources = (service.get("deploy") or {}).get("resources") or {}
    for amounts in resources.values():
        if "cpus" in amounts:
            amounts["cpus"] = str(amounts["cpus"])


def _reshape_mount(volume: YamlMapping) -> None:
    """Rewrite a rendered mount in place to the form that `stack config` prints.

    Drops `create_host_path` and empty option sections, and makes a tmpfs size an int.
    """
    volume.get("bind", {}).pop("create_host_path", None)
    tmpfs = volume.get("tmpfs", {})
    if "size" in tmpfs:
        tmpfs["size"] = int(tmpfs["size"])
    for kind in ("bind", "volume", "tmpfs"):
        if volume.get(kind) == {}:
            del volume[kind]
