"""Detect which environment variables differ between a service's containers.

Only hashes of the values are kept, and only in memory, because the values may be secrets.
"""

from sampan.engine.containers.kinds import ORDINARY, choose_kind
from sampan.engine.containers.record import Container

_MAX_SERVICES = 2000


class EnvironmentTracker:
    def __init__(self) -> None:
        self._hashes: dict[str, dict[str, int]] = {}  # by service, oldest first

    def track(self, container: Container) -> list[str]:
        """Remember the variables that a container's creator set; return the names that changed."""
        config = container.explicit_config
        # A task's values may be templates, which differ between replicas.
        if config is None or choose_kind(container.explicit_labels) is not ORDINARY:
            return []
        service = container.service
        # A bare name sets nothing, and may be a mistyped secret.
        new = {entry.partition("=")[0]: hash(entry) for entry in config.Env or () if "=" in entry}
        old = self._hashes.pop(service, new)
        self._hashes[service] = new
        if len(self._hashes) > _MAX_SERVICES:
            del self._hashes[next(iter(self._hashes))]
        changed = {name for name, _ in old.items() ^ new.items()}
        return sorted(changed)
