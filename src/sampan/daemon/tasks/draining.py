"""Drain a task that no node routes to any more, by the rules of one server.

If other tasks serve, the task drains as in a rolling update (engine/updates/drain.py). Otherwise
clients wait for its successor, so it only finishes its HTTP requests, as in a stop-first update.
"""

import time
from contextlib import suppress
from ipaddress import ip_interface

from sampan.daemon.tasks.readiness import list_task_routes, read_task_policy
from sampan.engine.containers.record import Container
from sampan.engine.updates.gate import has_own_network
from sampan.engine.updates.proxies import DomainConnections
from sampan.engine.updates.replacer import Replacer
from sampan.engine.updates.retirement import StopOptions
from sampan.errors import Conflict, NotFound, NotModified
from sampan.network.service import NodeNetworking
from sampan.swarm.agent.container_spec import get_stop_grace_s
from sampan.swarm.model import Task


async def drain_task(
    task: Task, container: Container, updates: Replacer, network: NodeNetworking
) -> None:
    """Wait for the running container's connections, for at most `drain`. May also stop it."""
    ingress_ids = {local.id for local in await network.list() if local.ingress}
    ingress_subnets = [
        ip_interface(address).network
        for attachment in task.networks
        if attachment.network_id in ingress_ids
        for address in attachment.addresses
    ]
    domains = DomainConnections(container, list_task_routes(task, container), ingress_subnets)
    drain_s = read_task_policy(task).drain_s
    if task.is_last or not has_own_network(container):
        await updates.requests.await_finished(container, domains, drain_s)
        return
    options = StopOptions(get_stop_grace_s(task))
    with suppress(NotFound, NotModified, Conflict, OSError):  # it has exited
        await updates.retirement.drain(container, domains, time.monotonic() + drain_s, options)
