"""Warn of labels and `x-sampan` keys that are meant for us, but would have no effect."""

from collections.abc import Iterator, Mapping

from sampan.compose.model.model import Project
from sampan.lib.labels import CONTAINER, NETWORK, VOLUME, check_labels, find_nearest, fold

EXTENSION = "x-sampan"
KEYS = ("update", "share-volumes")


def list_label_warnings(project: Project) -> Iterator[str]:
    """Yield the project's warnings. Raises InvalidArgument for a label that restricts access."""
    yield from _check_extensions(project.extensions)
    for name, service in project.services.items():
        found = [*check_labels(service.labels, CONTAINER), *_check_extensions(service.extensions)]
        yield from (f'service "{name}": {text}' for text in found)
    for place, resources in ((VOLUME, project.volumes), (NETWORK, project.networks)):
        for name, one in resources.items():
            yield from (f'{place} "{name}": {text}' for text in check_labels(one.labels, place))


def _check_extensions(extensions: Mapping[str, object]) -> Iterator[str]:
    for name, content in extensions.items():
        if fold(name) != EXTENSION:
            if set(fold(name)) <= set("x-sampne") and find_nearest(name, [EXTENSION], 0.85):
                yield f"{name} has no effect: did you mean {EXTENSION}?"
        elif not isinstance(content, Mapping):
            yield f"{name} has no effect: it is a mapping such as {{update: rolling}}"
        else:
            for key in (key for key in map(str, content) if fold(key) not in KEYS):
                near = find_nearest(key, KEYS)
                advice = f"did you mean {near}?" if near else f"use {' or '.join(KEYS)}"
                yield f"{name}.{key} is unknown and has no effect: {advice}"
