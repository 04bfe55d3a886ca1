"""The scheduler's filters: each checks a node, and explains on how many nodes it failed.

Order: ready and active; resources; plugins; encryption; constraints; platform; host ports;
replicas on the node; cluster volumes. A node counts for the first condition that it fails. The
texts are swarmkit's: users and programs read them in `docker service ps`.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress

from sampan.errors import InvalidArgument
from sampan.swarm.model import Network, NodePlugin, Task
from sampan.swarm.networkmap import is_encrypted
from sampan.swarm.orchestrator.policies import get_placement
from sampan.swarm.orchestrator.tasks import is_available
from sampan.swarm.scheduler import constraints
from sampan.swarm.scheduler.nodeset import NodeInfo, list_fixed_host_ports
from sampan.swarm.scheduler.resources import ResourceCounts
from sampan.swarm.service_labels import list_required_features
from sampan.swarm.store.tables import Tables

NO_SUITABLE_NODE = "no suitable node"

Filter = tuple[str, Callable[[NodeInfo], object]]  # the rejection reason, and the check


class FilterPipeline:
    """The filters of one task, and of all tasks like it."""

    def __init__(self, task: Task, tables: Tables) -> None:
        self._filters = list(_list_filters(task, tables))
        self.check_count = 0

    def fits(self, info: NodeInfo) -> bool:
        """Return whether the node passes all filters, and count the call in `check_count`."""
        self.check_count += 1
        return not self._find_reason(info)

    def explain(self, infos: Iterable[NodeInfo]) -> str:
        """Return "no suitable node (REASON; ...)" for these nodes, most frequent reason first.

        If no node was rejected, the parentheses are omitted.
        """
        counts = Counter(map(self._find_reason, infos))
        ranked = sorted(
            (reason for reason, _ in self._filters if counts[reason]),
            key=lambda reason: -counts[reason],
        )
        reasons = [reason.format(_format_nodes(counts[reason])) for reason in ranked]
        return f"{NO_SUITABLE_NODE} ({'; '.join(reasons)})" if reasons else NO_SUITABLE_NODE

    def _find_reason(self, info: NodeInfo) -> str:
        """Return the reason of the first filter that rejects the node, or ""."""
        return next((reason for reason, check in self._filters if not check(info)), "")


def _format_nodes(count: int) -> str:
    return "1 node" if count == 1 else f"{count} nodes"


def _list_filters(task: Task, tables: Tables) -> Iterator[Filter]:
    """Yield a filter for each requirement of the task. `{}` stands for the rejected node count."""
    rules = get_placement(task.spec)
    container = task.spec.ContainerSpec
    networks = [
        network
        for attachment in task.networks
        if (network := tables.find(Network, attachment.network_id))
    ]
    yield "{} not available for new tasks", lambda info: is_available(info.node)
    if (amounts := ResourceCounts.from_task(task)) != ResourceCounts():
        yield "insufficient resources on {}", lambda info: info.free.covers(amounts)
    if plugins := set(_list_required_plugins(task, networks)):
        yield "missing plugin on {}", lambda info: _has_plugins(info, plugins)
    if any(map(is_encrypted, networks)):
        reason = "no WireGuard for encrypted networks on {}"
        yield reason, lambda info: info.node.description.encryption_key
    if features := list_required_features(task.spec, task.service_labels):
        reason = f"engine too old for {', '.join(features.values())} on {{}}"
        yield reason, lambda info: features.keys() <= set(info.node.description.features)
    with suppress(InvalidArgument):  # the API rejects malformed constraints
        if parsed := constraints.parse(rules.Constraints or ()):
            reason = "scheduling constraints not satisfied on {}"
            yield reason, lambda info: constraints.are_all_met(parsed, info.node)
    if platforms := rules.Platforms:
        yield (
            "unsupported platform on {}",
            lambda info: constraints.has_platform(platforms, info.node),
        )
    if ports := list_fixed_host_ports(task):
        yield (
            "host-mode port already in use on {}",
            lambda info: info.ports.keys().isdisjoint(ports),
        )
    if limit := rules.MaxReplicas:
        reason = "max replicas per node limit exceed"  # swarmkit's text, without a count
        yield reason, lambda info: info.by_service[task.service_id] < limit
    if container and any(mount.Type == "cluster" for mount in container.Mounts or ()):
        yield "cannot fulfill requested CSI volume mounts on {}", lambda _: False  # unsupported


def _has_plugins(info: NodeInfo, required: Iterable[NodePlugin]) -> bool:
    """Return whether the node has each plugin. Types that it does not report always pass."""
    plugins = info.node.description.plugins
    types = {plugin.type for plugin in plugins}
    return all(plugin in plugins or plugin.type not in types for plugin in required)


def _list_required_plugins(task: Task, networks: Iterable[Network]) -> Iterator[NodePlugin]:
    """Yield the task's volume, network and log drivers, except `local` and `none`."""
    container = task.spec.ContainerSpec
    for mount in (container.Mounts or ()) if container else ():
        options = mount.VolumeOptions
        driver = options.DriverConfig.Name if options and options.DriverConfig else ""
        if driver and driver != "local":
            yield NodePlugin(type="Volume", name=driver)
    yield from (
        NodePlugin(type="Network", name=network.driver) for network in networks if network.driver
    )
    log_driver = task.spec.LogDriver.Name if task.spec.LogDriver else ""
    if log_driver not in {"", "none"}:
        yield NodePlugin(type="Log", name=log_driver)
