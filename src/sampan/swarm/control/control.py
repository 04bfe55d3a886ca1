"""A manager's face to clients: one object for each noun, all over one store."""

from collections.abc import Callable

from sampan.lib.dataclass import dataclass
from sampan.swarm.control.cluster import Clusters, ClusterSettings
from sampan.swarm.control.files import SwarmFiles, make_configs, make_secrets
from sampan.swarm.control.logs import Logs, LogSource
from sampan.swarm.control.networks import SwarmNetworks
from sampan.swarm.control.nodes import ManagerStates, Nodes
from sampan.swarm.control.services import SwarmServices
from sampan.swarm.control.tasks import Tasks
from sampan.swarm.model import Config, Secret
from sampan.swarm.store.interface import Store
from sampan.wire.swarm import ConfigSpec, SecretSpec
from sampan.wire.swarm_views import ConfigView, SecretView


@dataclass(frozen=True, slots=True)
class ManagerApi:
    """All operations of a manager's API. Exists while this node is a manager."""

    cluster: Clusters
    nodes: Nodes
    services: SwarmServices
    tasks: Tasks
    secrets: SwarmFiles[Secret, SecretSpec, SecretView]
    configs: SwarmFiles[Config, ConfigSpec, ConfigView]
    networks: SwarmNetworks
    logs: Logs


def make_control(
    store: Store,
    managers: ManagerStates,
    settings: ClusterSettings,
    logs: LogSource,
    *,
    random_name: Callable[[], str],
) -> ManagerApi:
    """Build the API over a store. `random_name` names services that come without a name."""
    return ManagerApi(
        cluster=Clusters(store, settings),
        nodes=Nodes(store, managers),
        services=SwarmServices(store, random_name=random_name),
        tasks=Tasks(store),
        secrets=make_secrets(store),
        configs=make_configs(store),
        networks=SwarmNetworks(store),
        logs=Logs(store, logs),
    )
