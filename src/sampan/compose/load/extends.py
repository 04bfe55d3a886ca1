"""`extends`: a service that begins as a copy of another one, of this file or of another.

The base is merged first, its own `extends` included; the extending service's keys override it.
`!reset` and `!override` of the extending file act on the copy.
"""

import copy
from collections.abc import Callable
from typing import Any

from sampan.compose.load.errors import BadKey, FileMissing, KeyPath
from sampan.compose.load.merge import merge
from sampan.lib.records import LightRecord

Services = dict[str, Any]


class ServicesFile(LightRecord, frozen=True):
    """The services of a file, and the paths that its `!reset` and `!override` tags remove."""

    file: str
    services: Services
    resets: tuple[KeyPath, ...] = ()


# By path as written; paths in it are already absolute.
ServicesFileLoader = Callable[[str], ServicesFile]
ExtendsChain = tuple[tuple[str, str], ...]


def apply_extends(current: ServicesFile, load: ServicesFileLoader) -> None:
    """Resolve every `extends` of the file's services, in place. Raises BadKey."""
    for name in list(current.services):
        current.services[name] = _extend_service(name, current, load, ((current.file, name),))


def apply_resets(tree: Any, resets: tuple[KeyPath, ...]) -> None:
    """Remove the paths from `tree` in place, ignoring missing ones."""
    for path in resets:
        node = tree
        for key in path[:-1]:
            node = node.get(key) if isinstance(node, dict) else None
        if isinstance(node, dict) and path:
            node.pop(path[-1], None)


def _extend_service(
    name: str, current: ServicesFile, load: ServicesFileLoader, chain: ExtendsChain
) -> Any:
    """Merge the service over its base, recursively; store the result and return it.

    Returns None for a null service. Raises BadKey for an invalid `extends`, a missing file or base,
    or a cycle.
    """
    service = current.services.get(name)
    path = ("services", name)
    if service is None:
        return None
    if not isinstance(service, dict):
        raise BadKey(path, f"services.{name} must be a mapping", omit_path=True)
    if "extends" not in service:
        return service
    reference, file = _parse_reference(service["extends"], name)
    try:
        base = current if file is None else load(file)
    except FileMissing as error:
        raise BadKey((*path, "extends"), error.message, omit_path=True) from error
    if reference not in base.services:
        problem = (
            f'cannot extend service "{name}" in {current.file}: service "{reference}" not found'
        )
        raise BadKey((*path, "extends"), problem + (f" in {file}" if file else ""), omit_path=True)
    chain = _extend_chain(chain, base.file, reference, path)
    source = _extend_service(reference, base, load, chain)
    if source is None:
        return service
    source = copy.deepcopy(source)
    apply_resets({"services": {name: source}}, current.resets)
    merged = merge(source, service, path)
    merged.pop("extends", None)
    current.services[name] = merged
    return merged


def _parse_reference(value: Any, name: str) -> tuple[str, str | None]:
    """Return the service and the file, if any, that `extends` names. Raises BadKey."""
    if isinstance(value, str):
        return value, None
    if not isinstance(value, dict) or not isinstance(value.get("service"), str):
        path = ("services", name, "extends")
        raise BadKey(path, f"extends.{name}.service is required", omit_path=True)
    return value["service"], value.get("file")


def _extend_chain(chain: ExtendsChain, file: str, reference: str, path: KeyPath) -> ExtendsChain:
    """Return the chain of `extends` with one more step. Raises BadKey for a cycle."""
    step = (file, reference)
    if step in chain:
        lines = ["Circular reference:", f"  {chain[0][1]} in {chain[0][0]}"]
        lines += [
            f"  extends {service} in {step_file}" for step_file, service in (*chain[1:], step)
        ]
        raise BadKey((*path, "extends"), "\n".join(lines), omit_path=True)
    return (*chain, step)
