"""The containers of a service's `pre_start` hooks: the service, with a hook's keys merged in."""

from collections.abc import Mapping
from typing import Any

from sampan.compose.load.decode import decode
from sampan.compose.load.schema import NOT_FOR_HOOKS
from sampan.compose.model.model import ComposeService
from sampan.lib.records import replace

_NOT_INHERITED = (*NOT_FOR_HOOKS, "volumes", "volumes_from", "mac_address")
_REPLACED_KEYS = ("command", "entrypoint")


def list_hook_containers(service: ComposeService) -> list[ComposeService]:
    """Return each `pre_start` hook as a service: the hook's keys merged over the service's.

    Volumes, network settings such as addresses, ports, the build, dependencies, the health check
    and hooks are not inherited. Raises BadKey.
    """
    if not service.pre_start:
        return []
    blank = {key: ComposeService.__defaults__.get(key) for key in _NOT_INHERITED}
    del blank["extends"], blank["links"], blank["external_links"]
    base = replace(service, **blank, networks=dict.fromkeys(service.networks))
    containers = []
    for index, hook in enumerate(service.pre_start):
        keys = {key: value for key, value in hook.written.items() if key != "per_replica"}
        path = ("services", service.name, "pre_start", str(index))
        hook_service = decode(ComposeService, keys, path, name=service.name)
        set_fields = keys.keys() & set(hook_service.__fields__)
        changes = {
            key: _merge(key, getattr(base, key), getattr(hook_service, key)) for key in set_fields
        }
        containers.append(replace(base, **changes))
    return containers


def _merge(key: str, base: Any, override: Any) -> Any:
    """Merge mappings, concatenate tuples except command and entrypoint, and replace the rest."""
    if isinstance(base, Mapping):
        return {**base, **override}
    return (*base, *override) if isinstance(base, tuple) and key not in _REPLACED_KEYS else override
