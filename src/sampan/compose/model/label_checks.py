"""Warn about Sampan labels and `x-sampan` keys that would have no effect.

A misplaced socket label is passed on to the engine, which rejects the container. An error here
would also block `ps`, `down` and updates of existing containers.
"""

from collections.abc import Iterable, Iterator, Mapping

from sampan.compose.model.model import ComposeService, Project
from sampan.errors import InvalidArgument
from sampan.wire.extensions.labels import (
    CONTAINER,
    DOMAIN,
    DOMAIN_CERTIFICATE,
    DOMAIN_CONFIG,
    DOMAIN_LOGIN,
    EGRESS,
    KNOWN_LABELS,
    MISPLACED,
    NETWORK,
    PREFIX,
    SOCKET,
    UPDATE_SETTING,
    VOLUME,
    check_labels,
    find_access_label,
    find_closest_match,
    guess_key,
    normalize_word,
)

EXTENSION = "x-sampan"
EXTENSION_KEYS = ("update", "share-volumes")
_STACK_LABELS = (DOMAIN_CONFIG, DOMAIN_CERTIFICATE)  # the manager checks them


def list_label_warnings(project: Project, *, is_stack: bool = False) -> Iterator[str]:
    """Yield the project's warnings. Raises InvalidArgument for a label that restricts access."""
    yield from _check_extensions(project.extensions)
    for name, service in project.services.items():
        labels = {
            key: text
            for key, text in service.labels.items()
            if not (is_stack and normalize_word(key) in _STACK_LABELS)
        }
        warnings = [*check_labels(labels, CONTAINER), *_check_extensions(service.extensions)]
        yield from (f'service "{name}": {text}' for text in warnings)
    for object_type, resources in ((VOLUME, project.volumes), (NETWORK, project.networks)):
        for name, resource in resources.items():
            for text in check_labels(resource.labels, object_type):
                yield f'{object_type} "{name}": {text}'


def list_deploy_warnings(project: Project) -> Iterator[str]:
    """Yield a warning for each Sampan label under `deploy.labels`, which only stacks apply.

    Skips labels that the service's own labels have too.
    """
    for name, service in project.services.items():
        service_keys = set(map(normalize_word, service.labels))
        for key in service.deploy.labels if service.deploy else ():
            access_label = find_access_label(key)
            if (access_label or guess_key(key) is not None) and normalize_word(
                key
            ) not in service_keys:
                yield (
                    f'service "{name}": label {access_label or key} has no effect under '
                    "deploy.labels, "
                    "which are for stacks: move it to the service's own labels"
                )


def make_misplaced_label(project: Project, service: ComposeService) -> dict[str, str]:
    """Return the label that reports a misplaced socket label to the engine, or {}.

    Checks `deploy.labels` and the service's `x-sampan`, and the project's if the service mounts a
    socket or has a domain. A correctly placed label wins. Raises InvalidArgument for a misplaced
    login label, which no older container relies on, and for a misplaced egress label.
    """
    check_egress_placement(project, service)
    service_keys = set(map(normalize_word, service.labels))
    deploy_keys = service.deploy.labels if service.deploy else {}
    location = find_misplacement(DOMAIN_LOGIN, deploy_keys, service.extensions)
    if not location and DOMAIN in service_keys:
        location = find_misplacement(DOMAIN_LOGIN, (), project.extensions)
    if location and DOMAIN_LOGIN not in service_keys:
        raise InvalidArgument(
            f'service "{service.name}": label {DOMAIN_LOGIN} gives no protection under {location}',
            hint="move it to the service's own labels",
        )
    if SOCKET in service_keys:
        return {}
    location = find_misplacement(SOCKET, deploy_keys, service.extensions)
    if not location and any("sock" in volume.source for volume in service.volumes):
        location = find_misplacement(SOCKET, (), project.extensions)
    return {MISPLACED: location} if location else {}


def check_egress_placement(project: Project, service: ComposeService) -> None:
    """Raise InvalidArgument for an egress allowlist in a section where it would be ignored."""
    build_keys = service.build.labels if service.build else ()
    deploy_keys = service.deploy.labels if service.deploy else ()
    location = (
        find_misplacement(EGRESS, deploy_keys, service.extensions)
        or find_misplacement(EGRESS, (), project.extensions)
        or ("build.labels" if EGRESS in map(find_access_label, build_keys) else "")
    )
    if location and EGRESS not in map(normalize_word, service.labels):
        raise InvalidArgument(
            f'service "{service.name}": label {EGRESS} restricts nothing under {location}',
            hint="move it to the service's own labels",
        )


def find_misplacement(
    access_label: str, deploy_keys: Iterable[str], extensions: Mapping[str, object]
) -> str:
    """Return where the access control label is misplaced: "deploy.labels", "x-sampan" or ""."""
    if access_label in map(find_access_label, deploy_keys):
        return "deploy.labels"
    if any(
        find_access_label(PREFIX + key) == access_label for key in read_sampan_extension(extensions)
    ):
        return EXTENSION
    return ""


def read_sampan_extension(extensions: Mapping[str, object]) -> dict[str, object]:
    """Return the content of `x-sampan` by normalized key, including keys like `x-sampan.update`."""
    settings: dict[str, object] = {}
    for name, content in extensions.items():
        head, _, key = normalize_word(name).partition(".")
        if head == EXTENSION and key:
            settings[key] = content
        elif head == EXTENSION and isinstance(content, Mapping):
            settings |= {normalize_word(str(key)): value for key, value in content.items()}
    return settings


def _check_extensions(extensions: Mapping[str, object]) -> Iterator[str]:
    """Yield a warning for a misspelled or non-mapping `x-sampan`, and for its unknown keys."""
    for name, content in extensions.items():
        head = normalize_word(name).partition(".")[0]
        if normalize_word(name) == EXTENSION and not isinstance(content, Mapping):
            yield f"{name} has no effect: it must be a mapping such as {{update: rolling}}"
        elif head != EXTENSION and _resembles_extension(head):
            yield f"{name} has no effect: did you mean {EXTENSION}?"
    for key, value in read_sampan_extension(extensions).items():
        if key not in EXTENSION_KEYS and not key.startswith("update."):  # `updates.py` checks those
            yield f"{EXTENSION}.{key} is unknown and has no effect: {_advise_on_key(key, value)}"


def _advise_on_key(key: str, value: object) -> str:
    """Return how to correct an unknown key of `x-sampan`."""
    if ":" in key:
        return f"add a space after the colon, as in `{key.replace(':', ': ', 1)}`"
    if key in KNOWN_LABELS[f"{UPDATE_SETTING}order"].choices:
        return f"write `update: {key}`"
    if UPDATE_SETTING + key in KNOWN_LABELS:
        order = "" if key == "order" else "order: atomic, "
        return f"move it into `update`, as in `update: {{{order}{key}: {str(value).lower()}}}`"
    if PREFIX + key in KNOWN_LABELS:
        return f"set the label {PREFIX}{key} under `labels`"
    closest = find_closest_match(key, EXTENSION_KEYS)
    return f"did you mean {closest}?" if closest else f"use {' or '.join(EXTENSION_KEYS)}"


def _resembles_extension(name: str) -> bool:
    """Return whether the name is a typo of `x-sampan`, or `x-sampan-KEY` for a known key."""
    if name.startswith(f"{EXTENSION}-"):
        return name.removeprefix(f"{EXTENSION}-") in EXTENSION_KEYS
    return set(name) <= set("x-sampne") and bool(find_closest_match(name, [EXTENSION], 0.85))
