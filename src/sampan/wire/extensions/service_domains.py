"""The domain labels of a swarm service, which are stored as service labels.

An older node would serve a task's container label locally, so no task's container has them. The
client imports this module, so it does without msgspec.
"""

from collections.abc import Mapping

from sampan.wire.extensions.domain_routes import DomainRoute, read_routes
from sampan.wire.extensions.labels import (
    DOMAIN,
    DOMAIN_CONFIG,
    DOMAIN_LOGIN,
    KNOWN_LABELS,
    normalize_word,
    read_labels,
)

IMAGE_PORT = 0  # the port of a route that specifies none; only a task's node knows the image


def list_service_routes(service_labels: Mapping[str, str] | None) -> list[DomainRoute]:
    """Return the routes in a stored service's labels, or in a task's `service_labels`."""
    return read_routes(read_labels(service_labels), [IMAGE_PORT])


def place_domain_labels(
    service_labels: dict[str, str], container_labels: dict[str, str]
) -> tuple[dict[str, str], dict[str, str]]:
    """Return both sets of labels, with the container's domain labels replacing the service's.

    The labels of a service without a domain are unchanged.
    """
    moved = {key: text for key, text in container_labels.items() if _is_domain_label(key)}
    replaced = set(map(normalize_word, moved))
    kept = {
        key: text for key, text in service_labels.items() if normalize_word(key) not in replaced
    }
    if DOMAIN not in read_labels(kept | moved):
        return service_labels, container_labels
    return kept | moved, {key: text for key, text in container_labels.items() if key not in moved}


def _is_domain_label(key: str) -> bool:
    return normalize_word(key) in KNOWN_LABELS and normalize_word(key).startswith(DOMAIN)


def needs_new_tasks(old_labels: Mapping[str, str], new_labels: Mapping[str, str]) -> bool:
    """Return whether a change of a service's domain labels must replace its tasks.

    A renamed domain does not. A changed access control does, so that an entry node that has missed
    the change reaches no task.
    """
    return _extract_task_settings(old_labels) != _extract_task_settings(new_labels)


def _extract_task_settings(service_labels: Mapping[str, str]) -> object:
    labels = read_labels(service_labels)
    listeners = {(route.port, route.protocol) for route in list_service_routes(labels)}
    return listeners, labels.get(DOMAIN_LOGIN), labels.get(DOMAIN_CONFIG)
