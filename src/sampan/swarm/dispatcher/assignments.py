"""Derives a node's complete or incremental assignments from the tables.

A node gets every stored task assigned to it, including ended tasks, whose containers remain until
reaped. It gets secrets, configs and registry credentials only for live tasks. A status change alone
is not sent back to the node, unless the task becomes orphaned.
"""

from typing import TypeVar

from msgspec.structs import replace

from sampan.swarm.messages import Assigned
from sampan.swarm.model import Config, Secret, Service, Task, TaskStatus
from sampan.swarm.networkmap import NetworkStates
from sampan.swarm.networkstate import NodeNetworks
from sampan.swarm.states import TaskState, is_terminal_state
from sampan.swarm.store.tables import Tables

Item = TypeVar("Item", Secret, Config)

_BLANK_STATUS = TaskStatus()
_ORPHANED_STATUS = TaskStatus(state=TaskState.ORPHANED)


class Assignments:
    """Remembers what one session has sent to its node."""

    def __init__(self, node_id: str, tables: Tables, networks: NetworkStates) -> None:
        self._node_id = node_id
        self._tables = tables
        self._states = networks
        self._tasks: dict[str, Task] = {}
        self._secrets: dict[str, Secret] = {}
        self._configs: dict[str, Config] = {}
        self._credentials: dict[str, str] = {}
        self._networks: NodeNetworks | None = None

    def take_all(self) -> Assigned:
        """Return the node's complete assignment. Call it first, and once."""
        return replace(self._take_diff(), complete=True)

    def take_changes(self) -> Assigned | None:
        """Return the changes since the last assignment, or None; remember them as sent.

        A new revision or default log driver alone is not a change.
        """
        assigned = self._take_diff()
        return (
            None
            if assigned == Assigned(revision=assigned.revision, log_driver=assigned.log_driver)
            else assigned
        )

    def _take_diff(self) -> Assigned:
        """Return what differs from all that was sent so far, and remember it as sent."""
        on_node = self._tables.list_node_tasks(self._node_id)
        cluster = self._tables.cluster
        assigned_tasks = [task for task in on_node if task.status.state >= TaskState.ASSIGNED]
        stripped = {task.id: _strip_status(task) for task in assigned_tasks}
        secrets, configs, credentials = self._collect_dependencies(assigned_tasks)
        port = cluster.data_path_port if cluster else NodeNetworks().data_path_port
        networks = self._states.get_node_networks(self._node_id, data_path_port=port)
        assigned = Assigned(
            revision=self._tables.revision,
            networks=networks if networks != self._networks else None,
            secrets=tuple(_list_changed(secrets, self._secrets)),
            configs=tuple(_list_changed(configs, self._configs)),
            credentials=dict(credentials.items() - self._credentials.items()),
            log_driver=cluster.spec.TaskDefaults.LogDriver if cluster else None,
            tasks=tuple(
                task for task in assigned_tasks if stripped[task.id] != self._tasks.get(task.id)
            ),
            removed_tasks=tuple(self._tasks.keys() - stripped.keys()),
            removed_secrets=tuple(self._secrets.keys() - secrets.keys()),
            removed_configs=tuple(self._configs.keys() - configs.keys()),
        )
        self._tasks = stripped
        self._networks = networks
        self._secrets = secrets
        self._configs = configs
        self._credentials = credentials
        return assigned

    def _collect_dependencies(
        self, tasks: list[Task]
    ) -> tuple[dict[str, Secret], dict[str, Config], dict[str, str]]:
        """Return the secrets, configs and registry credentials that the live tasks need."""
        secrets: dict[str, Secret] = {}
        configs: dict[str, Config] = {}
        credentials: dict[str, str] = {}
        for task in tasks:
            container = task.spec.ContainerSpec
            is_finished = task.desired_state >= TaskState.SHUTDOWN or is_terminal_state(
                task.status.state
            )
            if is_finished or container is None:
                continue
            for secret in container.Secrets or ():
                if (stored_secret := self._tables.find(Secret, secret.SecretID)) is not None:
                    secrets[stored_secret.id] = _strip_history(stored_secret)
            for config in container.Configs or ():
                if (stored_config := self._tables.find(Config, config.ConfigID)) is not None:
                    configs[stored_config.id] = _strip_history(stored_config)
            service = self._tables.find(Service, task.service_id)
            if service is not None and service.registry_auth:
                credentials[service.id] = service.registry_auth
        return secrets, configs, credentials


def _strip_status(task: Task) -> Task:
    """Return the task without version, update time and status, for comparisons.

    Only the state ORPHANED is kept.
    """
    orphaned = task.status.state == TaskState.ORPHANED
    status = _ORPHANED_STATUS if orphaned else _BLANK_STATUS
    return replace(task, version=0, updated_ns=0, status=status)


def _strip_history(item: Item) -> Item:
    """Return a secret or config without its history, version and update time, for nodes."""
    return replace(item, previous_revisions=(), version=0, updated_ns=0)


def _list_changed(current: dict[str, Item], previous: dict[str, Item]) -> list[Item]:
    """Return the items of `current` that are new or differ from `previous`."""
    return [value for key, value in current.items() if previous.get(key) != value]
