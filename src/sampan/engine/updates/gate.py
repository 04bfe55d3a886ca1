"""Keep clients away from a stop-first update's container whose writes may yet be reverted.

The gate is an nftables table in the container's network namespace. It drops the first packet of
each new TCP connection, so clients retry until the gate opens. It needs no daemon, and disappears
when the container exits. Domains don't rely on it: their requests wait in the proxy.

The gate must not keep the application from starting, so it admits these connections:

    from loopback                              health checks, hooks and probes
    from an address that the container called  callbacks and cluster members
    from a peer, where one may be needed       see `_render_peer_rules`

A peer is a replica of the service, or a container without published ports and domains. The gate
counts what it admits from outside, and UDP packets to published ports. So a failed update knows
whether its container may have served a client.
"""

import logging
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from pathlib import Path

from msgspec import field

from sampan.engine.containers.create.ports import list_port_requests
from sampan.engine.containers.features import ContainerFeature, RunEnvironment
from sampan.engine.containers.record import ROLE_STOP_FIRST, Container
from sampan.engine.containers.run.health_rules import make_probe
from sampan.engine.domains.routes import list_routes
from sampan.errors import SampanError
from sampan.lib.ids import ContainerId
from sampan.lib.log import fields
from sampan.linux.namespaces import enter_netns_at
from sampan.linux.net import nfmessages as nf
from sampan.linux.net.nftwin import NftTwin
from sampan.linux.net.rtmessages import attributes, pack_text
from sampan.network.model import HOST
from sampan.wire.containers import parse_container_mode

log = logging.getLogger(__name__)

_FAMILY = nf.FAMILIES["inet"]
_TABLE = "sampan-update-gate"
_RULE_EXPRESSIONS = 4  # NFTA_RULE_EXPRESSIONS
_COUNTER_PACKETS = 2  # NFTA_COUNTER_PACKETS
# NftTwin repeats each `add` with a timeout of 0 (none), which only a set with that flag accepts.
_RULESET = """table inet {table} {{
  set called {{ type ipv4_addr; flags dynamic, timeout; size 65535; }}
  set called6 {{ type ipv6_addr; flags dynamic, timeout; size 65535; }}
  chain output {{
    type filter hook output priority 0; policy accept;
    tcp flags & (syn | ack) == syn add @called {{ ip daddr }}
    tcp flags & (syn | ack) == syn add @called6 {{ ip6 daddr }}
  }}
  chain connect {{
    ip saddr @called counter accept
    ip6 saddr @called6 counter accept
    {peer_rules}
    drop
  }}
  chain input {{
    type filter hook input priority 0; policy accept;
    iif 1 accept
    {udp_rules}
    tcp flags & (syn | ack) == syn jump connect
  }}
}}
"""


class UpdateGate(ContainerFeature, kw_only=True):
    """Closes the gate of a stop-first successor before its process starts."""

    find_sandbox: Callable[[ContainerId], Path]
    _never_reached: set[ContainerId] = field(default_factory=set)  # the gate admitted nothing

    async def acquire(self, container: Container, run: RunEnvironment) -> RunEnvironment:
        """Close the gate if the container is a stop-first successor; return `run` unchanged."""
        if _is_gated(container):
            peers = [other for other in self.registry.list() if _is_peer(other, container)]
            await self.close(container, peers)
        return run

    def release(self, container: Container) -> None:
        """Record whether an exited successor's gate admitted nothing; ignore an OSError.

        Must run before the sandbox is removed.
        """
        if _is_gated(container):
            with suppress(OSError):
                if _count_admitted(self.find_sandbox(container.id)) == 0:
                    self._never_reached.add(container.id)

    async def close(self, container: Container, peers: Sequence[Container] = ()) -> None:
        """Block new connections to a container with its own network. A failure is only logged."""
        if not has_own_network(container):
            return
        ruleset = _render_ruleset(container, peers)
        try:
            await self.workers.run(_install_gate, self.find_sandbox(container.id), ruleset)
        except (SampanError, OSError) as error:
            log.warning(fields("update.gate_not_closed", id=container.id, why=error))

    async def open(self, container: Container) -> None:
        """Admit all connections to a container. Idempotent.

        Does nothing if the container has exited or has no network of its own. Raises OSError.
        """
        if container.state.pid and has_own_network(container):
            with suppress(FileNotFoundError):  # it has just exited
                await self.workers.run(_remove_gate, self.find_sandbox(container.id))

    async def may_have_served(self, new: Container) -> bool:
        """Return whether clients could reach a stop-first successor that has exited.

        True unless its gate counted nothing. If no listeners were visible, as under gVisor, returns
        whether it publishes ports.
        """
        # Not under gVisor, which bypasses the gate.
        has_visible_listeners = new.replacement_state.listening_ports != ()
        if not has_visible_listeners:
            return any(list_port_requests(new.config, new.host))
        async with self.registry.lock(new.id):  # held until its exit has been handled
            return new.id not in self._never_reached

    def forget(self, identifier: ContainerId) -> None:
        self._never_reached.discard(identifier)


def has_own_network(container: Container) -> bool:
    """Return whether the network mode is neither `host` nor `container:`."""
    mode = container.host.NetworkMode
    return mode != HOST and parse_container_mode(mode) is None


def _is_gated(container: Container) -> bool:
    """Return whether the container is a stop-first successor with its own network."""
    is_successor = (
        container.replacement is not None and container.replacement_state.role == ROLE_STOP_FIRST
    )
    return is_successor and has_own_network(container)


def _is_peer(other: Container, container: Container) -> bool:
    """Return whether `other` is a replica of the same service or has no published ports."""
    is_replica = bool(container.project) and other.service == container.service
    return is_replica or not other.ports


def _render_ruleset(container: Container, peers: Sequence[Container]) -> str:
    """Return the gate's nftables script, which admits `peers` and counts published UDP ports."""
    requests = list(list_port_requests(container.config, container.host))
    udp_ports = {request.container_port for request in requests if request.proto == "udp"}
    tcp_ports = {request.container_port for request in requests if request.proto == "tcp"}
    tcp_ports.update(route.port for route in list_routes(container))
    return _RULESET.format(
        table=_TABLE,
        peer_rules="\n".join(_render_peer_rules(container, tcp_ports, peers)),
        udp_rules=f"udp dport {_render_set(udp_ports)} counter" if udp_ports else "",
    )


def _render_peer_rules(
    container: Container, public_ports: set[int], peers: Sequence[Container]
) -> list[str]:
    """Return the rules that admit peers wherever the container's readiness may depend on them.

    A health check may wait for anything, such as a worker that joins. Without a health check the
    container must listen on its public ports, and holding connections to those can't prevent that.
    Without public ports any listener will do, so no peer is needed.
    """
    check = container.config.Healthcheck
    if check is not None and make_probe(check, container.config.Shell) is not None:
        ports = ""
    elif public_ports:
        ports = f"tcp dport != {_render_set(public_ports)}"
    else:
        return []
    rules = []
    for peer in peers:
        for name, membership in peer.networks.items():
            if (endpoint := membership.endpoint) and name in container.networks:
                addresses = {"ip": endpoint.ipv4, "ip6": endpoint.ipv6}
                rules += [
                    f"{family} saddr {address} {ports} counter accept"
                    for family, address in addresses.items()
                    if address
                ]
    return rules


def _render_set(ports: Iterable[int]) -> str:
    return f"{{ {', '.join(map(str, sorted(ports)))} }}"


def _install_gate(sandbox: Path, ruleset: str) -> None:
    with NftTwin() as twin, enter_netns_at(sandbox):
        twin.run(ruleset)


def _remove_gate(sandbox: Path) -> None:
    """Delete the gate's table from the sandbox, if it has one."""
    if _count_admitted(sandbox) is not None:
        with enter_netns_at(sandbox):
            nf.commit([nf.NftMessage(nf.DELETE_TABLE, _FAMILY, pack_text(1, _TABLE))])


def _count_admitted(sandbox: Path) -> int | None:
    """Return how many packets the gate has counted; None if the sandbox has no gate."""
    with enter_netns_at(sandbox):
        rules = nf.dump(nf.GET_RULE, _FAMILY, pack_text(1, _TABLE))
    packets = 0
    for _, rule in rules:
        for name, values in nf.read_expressions(dict(attributes(rule))[_RULE_EXPRESSIONS]):
            if name == "counter":
                packets += int.from_bytes(values[_COUNTER_PACKETS])
    return packets if rules else None
