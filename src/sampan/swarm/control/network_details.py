"""The nodes and services in a network, for `network inspect --verbose`.

The data comes from the store, so all managers agree. Docker's `LocalLBIndex` is always 0. An
endpoint's id is known only on its own node.
"""

from collections.abc import Iterator, Mapping

from sampan.swarm.model import Network, Node, Service, Task
from sampan.swarm.networkmap import find_address, find_vips
from sampan.swarm.orchestrator.tasks import is_on_node, is_serving
from sampan.swarm.store.tables import Tables
from sampan.wire.networks import NetworkContainer, NetworkPeer, NetworkService, NetworkServiceTask

NO_ADDRESS = "<nil>"  # Docker's: with DNS round robin, and for containers without a service
PEER_NAME_LENGTH = 12


def list_peers(tables: Tables, network: Network) -> list[NetworkPeer]:
    """Return the nodes that have a task in the network, ordered by address text.

    For the ingress network, every node that has an address in it counts.
    """
    node_ids = {
        task.node_id
        for task in tables.all(Task)
        if is_on_node(task) and find_address(task.networks, network.id)
    }
    return sorted(
        (
            NetworkPeer(Name=node.id[:PEER_NAME_LENGTH], IP=node.data_path_addr)
            for node in tables.all(Node)
            if node.id in node_ids
            or (network.ingress and find_address(node.attachments, network.id))
        ),
        key=lambda peer: peer.IP,
    )


def view_services(
    tables: Tables, network: Network, local_containers: Mapping[str, NetworkContainer]
) -> dict[str, NetworkService]:
    """Return the services with running tasks in the network by name; "" holds plain containers.

    `local_containers` are this node's containers in the network, which provide endpoint ids.
    """
    ids = {
        endpoint.IPv4Address.partition("/")[0]: endpoint.EndpointID
        for endpoint in local_containers.values()
    }
    by_service: dict[str, list[Task]] = {}
    for task in sorted(tables.all(Task), key=lambda task: task.id):
        if is_serving(task) and find_address(task.networks, network.id):
            by_service.setdefault(task.service_id, []).append(task)
    services = {}
    for service_id, tasks in by_service.items():
        service = tables.find(Service, service_id)
        services[service.spec.Name if service else tasks[0].service_name] = NetworkService(
            VIP=find_vips(service, network.id)[0] or NO_ADDRESS,
            Ports=list(_describe_ports(service)) if network.ingress else [],
            LocalLBIndex=0,
            Tasks=[_view_task(tables, task, network, ids) for task in tasks],
        )
    return services


def _view_task(
    tables: Tables, task: Task, network: Network, ids: Mapping[str, str]
) -> NetworkServiceTask:
    """Describe the task's endpoint in the network; `ids` maps addresses to endpoint ids."""
    node = tables.find(Node, task.node_id)
    address = find_address(task.networks, network.id)
    return NetworkServiceTask(
        Name=task.name,
        EndpointID=ids.get(address, ""),
        EndpointIP=address,
        Info={"Host IP": node.data_path_addr if node else ""},
    )


def _describe_ports(service: Service | None) -> Iterator[str]:
    """Yield "Target: 80, Publish: 8080" for each of the service's ingress ports."""
    for port in service.endpoint.ports if service and service.endpoint else ():
        if port.PublishMode == "ingress":
            yield f"Target: {port.TargetPort}, Publish: {port.PublishedPort}"
