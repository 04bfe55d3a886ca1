"""`extends`: a service that begins as a copy of another one, of this file or of another.

The base is merged first, its own `extends` included; the extending service's keys override it.
`!reset` and `!override` of the extending file act on the copy.
"""

import copy
from collections.abc import Callable
from typing import Any

from sampan.compose.load.failures import BadKey, FileMissing, Path
from sampan.compose.load.merge import merge
from sampan.lib.records import LightRecord

Services = dict[str, Any]


class Base(LightRecord, frozen=True):
    """The services of a file, and the paths that its `!reset` and `!override` tags remove."""

    file: str
    services: Services
    resets: tuple[Path, ...] = ()


LoadBase = Callable[[str], Base]  # by path as written; paths in it are already absolute
Trail = tuple[tuple[str, str], ...]


def apply_extends(here: Base, load: LoadBase) -> None:
    """Resolve every `extends` of the file's services, in place. Raises BadKey."""
    for name in list(here.services):
        here.services[name] = _extend_service(name, here, load, ((here.file, name),))


def reset(tree: Any, resets: tuple[Path, ...]) -> None:
    """Remove the paths from `tree` in place, ignoring missing ones."""
    for path in resets:
        place = tree
        for key in path[:-1]:
            place = place.get(key) if isinstance(place, dict) else None
        if isinstance(place, dict) and path:
            place.pop(path[-1], None)


def _extend_service(name: str, here: Base, load: LoadBase, trail: Trail) -> Any:
    """Merge the service over its base, recursively; store the result and return it."""
    service = here.services.get(name)
    path = ("services", name)
    if service is None:
        return None
    if not isinstance(service, dict):
        raise BadKey(path, f"services.{name} must be a mapping", whole=True)
    if "extends" not in service:
        return service
    reference, file = _parse_reference(service["extends"], name)
    try:
        base = here if file is None else load(file)
    except FileMissing as error:
        raise BadKey((*path, "extends"), error.message, whole=True) from error
    if reference not in base.services:
        problem = f'cannot extend service "{name}" in {here.file}: service "{reference}" not found'
        raise BadKey((*path, "extends"), problem + (f" in {file}" if file else ""), whole=True)
    trail = _extend_trail(trail, base.file, reference, path)
    source = _extend_service(reference, base, load, trail)
    if source is None:
        return service
    source = copy.deepcopy(source)
    reset({"services": {name: source}}, here.resets)
    merged = merge(source, service, path)
    merged.pop("extends", None)
    here.services[name] = merged
    return merged


def _parse_reference(value: Any, name: str) -> tuple[str, str | None]:
    """Return the service and the file, if any, that service `name`'s `extends` names."""
    if isinstance(value, str):
        return value, None
    if not isinstance(value, dict) or not isinstance(value.get("service"), str):
        path = ("services", name, "extends")
        raise BadKey(path, f"extends.{name}.service is required", whole=True)
    return value["service"], value.get("file")


def _extend_trail(trail: Trail, file: str, reference: str, path: Path) -> Trail:
    """Return the chain of `extends` with one more step. Raises BadKey for a cycle."""
    here = (file, reference)
    if here in trail:
        lines = ["Circular reference:", f"  {trail[0][1]} in {trail[0][0]}"]
        lines += [f"  extends {service} in {at}" for at, service in (*trail[1:], here)]
        raise BadKey((*path, "extends"), "\n".join(lines), whole=True)
    return (*trail, here)
