"""Warn about Sampan labels and `x-sampan` keys that would have no effect.

A misplaced socket label is passed on to the engine, which rejects the container. An error here
would also block `ps`, `down` and updates of existing containers.
"""

from collections.abc import Iterable, Iterator, Mapping

from sampan.compose.model.model import ComposeService, Project
from sampan.errors import InvalidArgument
from sampan.lib.labels import (
    CONTAINER,
    DOMAIN,
    DOMAIN_LOGIN,
    MISPLACED,
    NETWORK,
    PREFIX,
    SOCKET,
    VOLUME,
    check_labels,
    find_guard,
    find_nearest,
    fold,
    guess_key,
)

EXTENSION = "x-sampan"
KEYS = ("update", "share-volumes")


def list_label_warnings(project: Project) -> Iterator[str]:
    """Yield the project's warnings. Raises InvalidArgument for a label that restricts access."""
    yield from _check_extensions(project.extensions)
    for name, service in project.services.items():
        warnings = [
            *check_labels(service.labels, CONTAINER),
            *_check_extensions(service.extensions),
        ]
        yield from (f'service "{name}": {text}' for text in warnings)
    for place, resources in ((VOLUME, project.volumes), (NETWORK, project.networks)):
        for name, resource in resources.items():
            for text in check_labels(resource.labels, place):
                yield f'{place} "{name}": {text}'


def list_deploy_warnings(project: Project) -> Iterator[str]:
    """Yield a warning for each Sampan label under `deploy.labels`, which only stacks apply."""
    for name, service in project.services.items():
        own = set(map(fold, service.labels))
        for key in service.deploy.labels if service.deploy else ():
            guard = find_guard(key)
            if (guard or guess_key(key) is not None) and fold(key) not in own:
                yield (
                    f'service "{name}": label {guard or key} has no effect under deploy.labels, '
                    "which are for stacks: move it to the service's own labels"
                )


def mark_misplaced_guard(project: Project, service: ComposeService) -> dict[str, str]:
    """Return the label that reports a misplaced socket label to the engine, or {}.

    Raises InvalidArgument for a misplaced login label, which no older container relies on.
    """
    own = set(map(fold, service.labels))
    keys = service.deploy.labels if service.deploy else {}
    place = find_misplaced_guard(DOMAIN_LOGIN, keys, service.extensions)
    if not place and DOMAIN in own:
        place = find_misplaced_guard(DOMAIN_LOGIN, (), project.extensions)
    if place and DOMAIN_LOGIN not in own:
        raise InvalidArgument(
            f'service "{service.name}": label {DOMAIN_LOGIN} gives no protection under {place}',
            hint="move it to the service's own labels",
        )
    if SOCKET in own:
        return {}
    place = find_misplaced_guard(SOCKET, keys, service.extensions)
    if not place and any("sock" in volume.source for volume in service.volumes):
        place = find_misplaced_guard(SOCKET, (), project.extensions)
    return {MISPLACED: place} if place else {}


def find_misplaced_guard(
    guard: str, deploy_keys: Iterable[str], extensions: Mapping[str, object]
) -> str:
    """Return where the access control label is misplaced: "deploy.labels", "x-sampan" or ""."""
    if guard in map(find_guard, deploy_keys):
        return "deploy.labels"
    if any(find_guard(PREFIX + key) == guard for key in read_own_extension(extensions)):
        return EXTENSION
    return ""


def read_own_extension(extensions: Mapping[str, object]) -> dict[str, object]:
    """Return the content of `x-sampan` by normalized key, including keys like `x-sampan.update`."""
    own: dict[str, object] = {}
    for name, content in extensions.items():
        head, _, key = fold(name).partition(".")
        if head == EXTENSION and key:
            own[key] = content
        elif head == EXTENSION and isinstance(content, Mapping):
            own |= {fold(str(key)): value for key, value in content.items()}
    return own


def _check_extensions(extensions: Mapping[str, object]) -> Iterator[str]:
    for name, content in extensions.items():
        head = fold(name).partition(".")[0]
        if fold(name) == EXTENSION and not isinstance(content, Mapping):
            yield f"{name} has no effect: it must be a mapping such as {{update: rolling}}"
        elif head != EXTENSION and _is_like_extension(head):
            yield f"{name} has no effect: did you mean {EXTENSION}?"
    for key in read_own_extension(extensions):
        if key not in KEYS and not key.startswith("update."):  # `updates.py` checks those
            near = find_nearest(key, KEYS)
            advice = f"did you mean {near}?" if near else f"use {' or '.join(KEYS)}"
            yield f"{EXTENSION}.{key} is unknown and has no effect: {advice}"


def _is_like_extension(name: str) -> bool:
    if name.startswith(f"{EXTENSION}-"):
        return name.removeprefix(f"{EXTENSION}-") in KEYS
    return set(name) <= set("x-sampne") and bool(find_nearest(name, [EXTENSION], 0.85))
