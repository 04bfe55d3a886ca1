"""Read from labels whether and how tasks are checked for readiness and drained. Pure.

That applies to services with a domain and to the services of an atomic stack, but not to jobs. An
update setting may be on the service or on its containers; the service's label wins.
"""

from contextlib import suppress

from sampan.lib.go.goduration import parse_duration_ns
from sampan.swarm.model import Service, Task
from sampan.swarm.orchestrator.policies import is_job
from sampan.wire.extensions.labels import ATOMIC, DOMAIN, UPDATE_SETTING, read_labels
from sampan.wire.extensions.service_domains import needs_new_tasks

DRAIN_LABEL = f"{UPDATE_SETTING}drain"
_DURATION_LABELS = (DRAIN_LABEL, f"{UPDATE_SETTING}timeout", f"{UPDATE_SETTING}monitor")
# A task keeps the labels that it was created with, and needs these for as long as it runs.
_RUN_TIME_LABELS = (ATOMIC, DRAIN_LABEL)


def read_settings(item: Service | Task) -> dict[str, str]:
    """Return the normalized service and container labels."""
    container = (item.spec if isinstance(item, Task) else item.spec.TaskTemplate).ContainerSpec
    return read_labels(container.Labels if container else None) | _read_service_labels(item)


def _read_service_labels(item: Service | Task) -> dict[str, str]:
    return read_labels(item.service_labels if isinstance(item, Task) else item.spec.Labels)


def is_atomic(item: Service | Task) -> bool:
    return _read_service_labels(item).get(ATOMIC) == "true"


def has_domain(item: Service | Task) -> bool:
    return bool(_read_service_labels(item).get(DOMAIN))


def has_readiness(item: Service | Task) -> bool:
    """Return whether tasks count as running only once they are ready, and drain before a stop."""
    runs_once = item.job_iteration is not None if isinstance(item, Task) else is_job(item)
    return not runs_once and (is_atomic(item) or has_domain(item))


def has_outdated_settings(service: Service, task: Task) -> bool:
    """Return whether a label has changed that takes effect only in a new task."""
    if not (has_readiness(service) or has_readiness(task)):
        return False
    if needs_new_tasks(task.service_labels, service.spec.Labels or {}):
        return True
    desired = read_settings(service)
    current = read_settings(task)
    return any(desired.get(key) != current.get(key) for key in _RUN_TIME_LABELS)


def read_durations_ns(task: Task) -> dict[str, int]:
    """Return the update settings `drain`, `timeout` and `monitor` that are valid, by label."""
    settings = read_settings(task)
    durations_ns = {}
    for key in settings.keys() & _DURATION_LABELS:
        with suppress(ValueError):  # the deploy has warned about it
            durations_ns[key] = max(0, parse_duration_ns(settings[key]))
    return durations_ns
