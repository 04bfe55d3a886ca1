"""A manager's client API: one object per resource type, all sharing one store."""

from collections.abc import Callable

from sampan.lib.concurrency.clock import SystemClock
from sampan.swarm.control.cluster import Clusters, ClusterSettings
from sampan.swarm.control.files import make_configs, make_secrets
from sampan.swarm.control.image_ids import FindImage
from sampan.swarm.control.logs import Logs, LogSource
from sampan.swarm.control.networks import SwarmNetworks
from sampan.swarm.control.nodes import ManagerStates, Nodes
from sampan.swarm.control.services import SwarmServices
from sampan.swarm.control.stacks import SwarmStacks
from sampan.swarm.control.tasks import Tasks
from sampan.swarm.store.interface import Store


class ManagerApi:
    """All operations of a manager's API. `random_name` names services that come without a name."""

    def __init__(
        self,
        store: Store,
        managers: ManagerStates,
        settings: ClusterSettings,
        logs: LogSource,
        *,
        random_name: Callable[[], str],
        find_image: FindImage,
    ) -> None:
        self.cluster = Clusters(store, settings)
        self.nodes = Nodes(store, managers)
        self.services = SwarmServices(store, random_name, find_image)
        self.stacks = SwarmStacks(store, SystemClock(), managers, find_image)
        self.tasks = Tasks(store)
        self.secrets = make_secrets(store)
        self.configs = make_configs(store)
        self.networks = SwarmNetworks(store)
        self.logs = Logs(store, logs)
