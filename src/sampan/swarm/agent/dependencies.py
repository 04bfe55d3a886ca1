"""The secrets, configs and registry credentials of this node's tasks, held in memory only.

After a daemon restart, running tasks do not need them. A task that is not prepared yet waits until
a manager sends them again.
"""

from sampan.swarm.messages import Assigned
from sampan.swarm.model import Config, Secret
from sampan.wire.services import DriverConfig, TaskSpec


class Dependencies:
    def __init__(self) -> None:
        self._files: dict[str, Secret | Config] = {}
        self._credentials: dict[str, str] = {}
        self.log_driver: DriverConfig | None = None  # the swarm's default

    def apply(self, assigned: Assigned) -> frozenset[str]:
        """Apply an assignment, and return the ids of new or changed secrets and configs.

        Also stores its credentials and default log driver. A complete assignment replaces
        everything.
        """
        previous = dict(self._files)
        if assigned.complete:
            self._files.clear()
            self._credentials.clear()
        self.log_driver = assigned.log_driver
        received: list[Secret | Config] = [*assigned.secrets, *assigned.configs]
        self._files.update((dependency.id, dependency) for dependency in received)
        self._credentials.update(assigned.credentials)
        for identifier in (*assigned.removed_secrets, *assigned.removed_configs):
            self._files.pop(identifier, None)
        return frozenset(
            dependency.id for dependency in received if previous.get(dependency.id) != dependency
        )

    def find_file(self, identifier: str) -> Secret | Config | None:
        return self._files.get(identifier)

    def get_credentials(self, service_id: str) -> str:
        """Return the service's X-Registry-Auth header as the client sent it, or ""."""
        return self._credentials.get(service_id, "")


def list_file_ids(spec: TaskSpec) -> frozenset[str]:
    """Return the ids of a task's secrets and configs; empty without a container spec."""
    container = spec.ContainerSpec
    if container is None:
        return frozenset()
    secrets = container.Secrets or ()
    configs = container.Configs or ()
    return frozenset((*(s.SecretID for s in secrets), *(c.ConfigID for c in configs)))
