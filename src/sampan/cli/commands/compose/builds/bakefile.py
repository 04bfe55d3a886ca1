"""`build --print`: the builds as the file that `docker buildx bake` reads."""

from collections.abc import Mapping, Sequence
from typing import Any

from sampan.cli.commands.compose.builds.runner import (
    DEFAULT_DOCKERFILE,
    REMOTE_PREFIXES,
    SERVICE_CONTEXT_PREFIX,
    make_image_labels,
    order_builds,
    resolve_build_args,
)
from sampan.compose.apply.translate import get_service_image_name
from sampan.compose.model.attributes import BuildSection
from sampan.compose.model.encode import to_json
from sampan.compose.model.model import ComposeService, Project


def format_bake_file(
    project: Project,
    services: Sequence[ComposeService],
    overrides: Mapping[str, Any],
) -> str:
    """Return the services' builds as a JSON bake file; `overrides` is set in every target.

    Its `args` are merged with the target's. Services that are used as contexts get targets too, but
    are not in the default group. Empty values are omitted.
    """
    built = order_builds(project, services)
    requested = [service.name for service in services]
    targets = {}
    for service in sorted(built, key=lambda service: service.name):
        assert service.build is not None
        target = _make_target(project, service, service.build)
        arguments = {**target["args"], **overrides.get("args", {})}
        target |= {**overrides, "args": arguments}
        targets[service.name] = {key: value for key, value in target.items() if value}
    file = {"group": {"default": {"targets": sorted(requested)}}, "target": targets}
    return to_json(file) + "\n"


def _make_target(project: Project, service: ComposeService, build: BuildSection) -> dict[str, Any]:
    """Return a service's bake target, with its keys in Docker Compose's order."""
    inline = build.dockerfile_inline
    return {
        "context": build.context,
        "contexts": _list_contexts(project, build),
        "dockerfile": "" if inline else _resolve_dockerfile_path(build),
        "dockerfile-inline": inline,
        "args": dict(sorted(resolve_build_args(project, build.args).items())),
        "labels": dict(sorted(make_image_labels(project, service, build).items())),
        "tags": [*build.tags, get_service_image_name(project, service)],
        "cache-from": list(build.cache_from),
        "cache-to": list(build.cache_to),
        "target": build.target,
        "secret": _list_secrets(project, build),
        "ssh": [f"{agent.id}={agent.path}" for agent in build.ssh],
        "platforms": list(build.platforms),
        "pull": build.pull,
        "no-cache": build.no_cache,
        "attest": _list_attestations(build),
        "network": build.network,
        "output": ["type=docker"],
    }


def _list_attestations(build: BuildSection) -> list[str]:
    """Return the build's enabled provenance and SBOM settings as `type=...` strings."""
    settings = {"provenance": build.provenance, "sbom": build.sbom}
    return [
        f"type={kind}" if text == "true" else f"type={kind},{text}"
        for kind, text in settings.items()
        if text not in {"", "false"}
    ]


def _resolve_dockerfile_path(build: BuildSection) -> str:
    """Return the Dockerfile's path: below the context, unless absolute or the context is remote."""
    name = build.dockerfile or DEFAULT_DOCKERFILE
    if name.startswith("/") or build.context.startswith(REMOTE_PREFIXES):
        return name
    return f"{build.context}/{name}"


def _list_contexts(project: Project, build: BuildSection) -> dict[str, str]:
    """Return the build's additional contexts, with services named as bake targets."""
    contexts = {}
    for name, source in sorted(build.additional_contexts.items()):
        service_name = source.removeprefix(SERVICE_CONTEXT_PREFIX)
        is_service = (
            source.startswith(SERVICE_CONTEXT_PREFIX) and service_name in project.get_all_services()
        )
        contexts[name] = f"target:{service_name}" if is_service else source
    return contexts


def _list_secrets(project: Project, build: BuildSection) -> list[str]:
    """Return the build's secrets as bake's `id=...,type=...` strings."""
    secrets = []
    for reference in build.secrets:
        secret = project.secrets[reference.source]
        kind = "file"
        source = f"src={secret.file}"
        if not secret.file:
            kind = "env"
            source = f"env={secret.environment}"
        secrets.append(f"id={reference.target or reference.source},type={kind},{source}")
    return secrets
