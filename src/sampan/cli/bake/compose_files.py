"""The targets of Compose files for `buildx bake`: one for each service that is built."""

import os

from sampan.cli.bake.attributes import LIST_ATTRIBUTES
from sampan.cli.commands.compose.builds.bakefile import format_bake_file
from sampan.cli.type_hints import Any, Mapping
from sampan.compose.load.load import LoadOptions, load_project
from sampan.compose.model.attributes import BuildSection
from sampan.lib.jsontext import decode

Target = dict[str, Any]


_COMPOSE_LABEL_PREFIX = "com.docker.compose."


def load_compose_targets(files: list[str], environment: Mapping[str, str]) -> dict[str, Target]:
    """Return a target for each built service; dots in names become `_`. Raises InvalidArgument.

    All profiles are active. Targets have relative paths and their `x-bake` fields, but not
    Compose's own labels or output. The default tag is the service's image.
    """
    project = load_project(LoadOptions(files=files, environment=environment, profiles=["*"]))
    services = [service for service in project.services.values() if service.build is not None]
    targets = {}
    for name, target in decode(format_bake_file(project, services, {}))["target"].items():
        service = project.services[name]
        assert service.build is not None
        labels = target.pop("labels", {}).items()
        target["labels"] = {k: v for k, v in labels if not k.startswith(_COMPOSE_LABEL_PREFIX)}
        target["tags"] = list(service.build.tags)
        target.pop("output", None)
        if target.get("dockerfile", "").startswith("/"):  # else inline, or in a remote context
            target["dockerfile"] = os.path.relpath(target["dockerfile"], target["context"])
        target["context"] = _make_relative(target["context"])
        target |= _make_extra_attributes(service.build)
        _merge_x_bake(target, service.build.extensions.get("x-bake") or {})
        target["tags"] = target["tags"] or [service.image]
        targets[name.replace(".", "_")] = target
    return targets


def _make_relative(path: str) -> str:
    """Make an absolute path relative to the current directory; keep any other."""
    return os.path.relpath(path) if path.startswith("/") else path


def _make_extra_attributes(build: BuildSection) -> Target:
    """Return the attributes that Docker Compose leaves out of its own bake files."""
    limits = build.ulimits.items()
    return {
        "extra-hosts": {name: ",".join(addresses) for name, addresses in build.extra_hosts.items()},
        "no-cache-filter": list(build.no_cache_filter),
        "shm-size": str(int(build.shm_size)) if build.shm_size else None,
        "ulimits": [
            f"{name}={limit.single or limit.soft}:{limit.single or limit.hard}"
            for name, limit in limits
        ],
        "entitlements": list(build.entitlements),
    }


def _merge_x_bake(target: Target, extension: Mapping[str, Any]) -> None:
    """Merge all fields of `x-bake` into `target`. A list may be a space-separated string.

    Lists are appended and scalars replaced; in maps, the target's entries take precedence.
    """
    for key, value in extension.items():
        if key in LIST_ATTRIBUTES:
            items = value.split() if isinstance(value, str) else value
            target[key] = [*(target.get(key) or []), *items]
        else:
            target[key] = {**value, **target.get(key, {})} if isinstance(value, dict) else value
