"""Make implicit settings explicit: the default network, resource names and dependencies.

Works on a canonical tree, in place.
"""

import posixpath
from collections.abc import Mapping
from typing import Any

_NAMESPACES = ("network_mode", "ipc", "pid", "uts", "cgroup")
_NAMED_RESOURCE_KINDS = ("networks", "volumes", "configs", "secrets")


def normalise(tree: dict[str, Any], name: str, environment: Mapping[str, str]) -> None:
    """Add a Compose tree's implied names, defaults and default network, in place."""
    tree["name"] = name
    services = []
    for group in (tree.get("services") or {}, tree.get("jobs") or {}):
        for key, service in group.items():
            group[key] = service = {} if service is None else service
            _normalise_service(service, environment)
            services.append(service)
    _add_default_network(tree, services)
    _name_resources(tree, name)


def _add_default_network(tree: dict[str, Any], services: list[dict[str, Any]]) -> None:
    """Put services without networks on `default`, and declare it if any service uses it.

    Skips services with a `provider` or a `network_mode`.
    """
    used = False
    for service in services:
        if "provider" in service or "network_mode" in service:
            continue
        if not service.get("networks"):
            service["networks"] = {"default": None}
        used = used or "default" in service["networks"]
    networks = tree.get("networks") or {}
    if used:
        networks.setdefault("default", None)
    if networks:
        tree["networks"] = networks


def _normalise_service(service: dict[str, Any], environment: Mapping[str, str]) -> None:
    """Fill in a service's build defaults, variables and implied dependencies in place.

    Also normalizes mount targets, and the pull policy `if_not_present` to `missing`.
    """
    if service.get("pull_policy") == "if_not_present":
        service["pull_policy"] = "missing"
    build = service.get("build")
    if isinstance(build, dict):
        if build.get("context") is None:
            build["context"] = "."
        if build.get("dockerfile") is None and build.get("dockerfile_inline") is None:
            build["dockerfile"] = "Dockerfile"
        if "args" in build:
            build["args"] = fill_from_environment(build["args"], environment, keep_unset=False)
    if "environment" in service:
        service["environment"] = fill_from_environment(
            service["environment"], environment, keep_unset=True
        )
    for mount in service.get("volumes") or ():
        if isinstance(mount, dict) and "target" in mount:
            mount["target"] = posixpath.normpath(mount["target"])
    _add_implied_dependencies(service)


def _add_implied_dependencies(service: dict[str, Any]) -> None:
    """Add missing `depends_on` entries for links, shared namespaces and `volumes_from`.

    They are required and `service_started`; all but those of `volumes_from` have `restart`.
    """
    dependencies: dict[str, Any] = service.get("depends_on") or {}

    def add_dependency(name: str, *, restart: bool) -> None:
        dependencies.setdefault(
            name, {"condition": "service_started", "restart": restart, "required": True}
        )

    for link in service.get("links") or ():
        parts = link.split(":")
        add_dependency(parts[0] if len(parts) == 2 else link, restart=True)
    for key in _NAMESPACES:
        value = service.get(key)
        if isinstance(value, str) and value.startswith("service:"):
            add_dependency(value.removeprefix("service:"), restart=True)
    for source in service.get("volumes_from") or ():
        if not source.startswith("container:"):
            add_dependency(source.split(":")[0], restart=False)
    if dependencies:
        service["depends_on"] = dependencies


def fill_from_environment(value: Any, environment: Mapping[str, str], *, keep_unset: bool) -> Any:
    """Fill valueless entries from the environment; drop unset entries unless `keep_unset`."""
    if isinstance(value, dict):
        return {
            key: environment.get(key) if text is None else text
            for key, text in value.items()
            if keep_unset or text is not None or key in environment
        }
    if not isinstance(value, list):
        return value
    filled = []
    for entry in value:
        if not isinstance(entry, str) or "=" in entry:
            filled.append(entry)
        elif entry in environment:
            filled.append(f"{entry}={environment[entry]}")
        elif keep_unset:
            filled.append(entry)
    return filled


def _name_resources(tree: dict[str, Any], project: str) -> None:
    """Name each unnamed resource `PROJECT_KEY`, or `KEY` if it is external."""
    for kind in _NAMED_RESOURCE_KINDS:
        resources = tree.get(kind)
        for key, resource in resources.items() if isinstance(resources, dict) else ():
            resource = {} if resource is None else resource
            tree[kind][key] = resource
            if resource.get("name") is None:
                external = str(resource.get("external", "")).lower() in {"true", "1", "t"}
                resource["name"] = key if external else f"{project}_{key}"
