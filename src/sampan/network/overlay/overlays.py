"""Reconcile the overlay networks on this node with the swarm's topology.

`apply` takes a complete `Topology` and applies the difference: it sets up new networks (bridge and
VXLAN device), writes their peers, replaces names and virtual addresses, updates the mesh, and
removes dropped networks once their last container has left. It is idempotent. A step that fails is
reported and retried, by the caller of `apply` or else by `apply_deferred`; the other steps
continue.

The last topology is stored on disk, so that a restarted daemon serves names and ports before it
reaches a manager (`load`, `resume`).

Within a change, peers are written before names, so that every address that resolves is reachable. A
backend leaves names and rules in the same call. Owned by the networking thread.
"""

import logging
from collections.abc import Callable, Iterable
from pathlib import Path

import msgspec

from sampan.errors import SampanError
from sampan.lib.atomicfile import write_atomic
from sampan.lib.log import fields
from sampan.linux.net.netlink import Netlink
from sampan.linux.net.wireguard import OVERHEAD_BYTES
from sampan.network.bridge.gwbridge import GatewayBridge
from sampan.network.bridge.provision import Provisioner
from sampan.network.controller import SandboxController
from sampan.network.dns.table import NameTable
from sampan.network.model import (
    OVERLAY,
    EndpointRequest,
    NetworkSettings,
    NoSuchNetwork,
    SandboxEndpoint,
)
from sampan.network.networks import NetworkTable
from sampan.network.overlay import device as overlay_device
from sampan.network.overlay.encryption import WireGuardUnderlay
from sampan.network.overlay.failure_detector import exclude_nodes, list_other_nodes
from sampan.network.overlay.mesh import Mesh
from sampan.network.overlay.model import OPTION_ENCRYPTED, OverlayState, Topology
from sampan.network.overlay.names import build_names
from sampan.network.overlay.return_routes import ReturnRoutes
from sampan.network.overlay.vips import MAX_COOLDOWN_S, NetworkVips, VirtualAddresses

log = logging.getLogger(__name__)


class Overlays:
    def __init__(
        self,
        *,
        settings: NetworkSettings,
        table: NetworkTable,
        provisioner: Provisioner,
        netlink: Netlink,
        names: NameTable,
        vips: VirtualAddresses,
        return_routes: ReturnRoutes,
        controller: SandboxController,
        gwbridge: GatewayBridge,
        mesh: Mesh,
    ) -> None:
        self._settings = settings
        self._table = table
        self._provisioner = provisioner
        self._netlink = netlink
        self._names = names
        self._vips = vips
        self._return_routes = return_routes
        self._controller = controller
        self._gwbridge = gwbridge
        self._mesh = mesh
        key_path = settings.topology_path and settings.topology_path.with_name("encryption.key")
        self._encryption = WireGuardUnderlay(settings.encrypted_netns_path, key_path)
        self._topology = Topology()
        self._unreachable: frozenset[str] = frozenset()  # VTEPs of nodes that miss their probes
        self._applied: dict[str, OverlayState] = {}  # as applied, by network id
        self._entries: dict[str, overlay_device.VxlanEntries | None] = {}  # by network id
        self._stored: Topology | None = None  # on disk
        self._failures: list[str] = []  # from the last change, if no caller retries it
        self._underlay_mtu = 0  # 0: not looked up yet; the lookup is slow with many links

    # --- a start of the daemon -----------------------------------------------------------

    def load(self) -> None:
        """Load the stored topology's underlay, names and VIPs, before containers are restored.

        Does nothing if the file is missing; an unreadable file is logged and ignored.
        """
        path = self._settings.topology_path
        if path is None or not path.exists():
            return
        try:
            self._topology = msgspec.json.decode(path.read_bytes(), type=Topology)
        except (OSError, msgspec.DecodeError) as error:
            log.warning(fields("overlay.topology_lost", reason=error))
            return
        self._stored = self._topology
        self._set_underlay(self._topology)
        for state in self._topology.networks:
            self._names.set_swarm_names(state.id, *build_names(state))
            self._vips.update(state.id, NetworkVips(state.vni, state.services, state.ipv6), {})

    def resume(self) -> None:
        """Apply the stored topology to the kernel, after all containers are restored.

        Failures are logged, and retried by `apply_deferred`.
        """
        self._reapply(force=True)

    # --- changes -------------------------------------------------------------------------

    def apply(self, topology: Topology, *, force: bool = False) -> list[str]:
        """Store and apply a topology; return the failures.

        With `force`, unchanged parts are rewritten too. An empty topology also deletes this node's
        WireGuard key.
        """
        if force:
            self._applied.clear()
            self._entries.clear()
            self._underlay_mtu = 0
        problems: list[str] = []
        self._run_step(problems, self._store, topology)  # a full disk must not stop networking
        self._topology = topology
        self._set_underlay(topology)
        if topology.networks:
            self._run_step(problems, self._gwbridge.ensure)
        self._run_step(problems, self._ensure_encryption, topology.networks)
        effective = exclude_nodes(topology, self._unreachable)
        for state in effective.networks:
            if self._applied.get(state.id) != state:
                self._run_step(problems, self._apply_network, state)
        self._run_step(problems, lambda: problems.extend(self._apply_mesh(effective, force=force)))
        problems += self._remove_unused()
        if topology == Topology():
            self._encryption.remove_with_key()
        return problems

    def avoid_nodes(self, unreachable: frozenset[str]) -> None:
        """Stop routing traffic to the nodes with these VTEPs, and resume it to all others.

        If the set has changed, logs a warning and reapplies the topology; otherwise does nothing.
        """
        if unreachable == self._unreachable:
            return
        log.warning(fields("overlay.silent_nodes", ends=",".join(sorted(unreachable)) or "none"))
        self._unreachable = unreachable
        self._reapply()

    def _reapply(self, *, force: bool = False) -> None:
        """Apply the last topology, log new failures, and leave all of them to `apply_deferred`."""
        previous, self._failures = self._failures, self.apply(self._topology, force=force)
        _log_problems(problem for problem in self._failures if problem not in previous)

    @property
    def deferred_delay_s(self) -> float | None:
        """The seconds until `apply_deferred` is due; None if no rules are postponed or failed."""
        delay_s = self._vips.deferred_delay_s
        return MAX_COOLDOWN_S if delay_s is None and self._failures else delay_s

    def apply_deferred(self) -> None:
        """Reapply the topology if it had failures, then write the postponed VIP rules."""
        if self._failures:
            self._reapply()
        for network_id in self._vips.list_deferred():
            self._vips.apply_deferred(network_id, self._list_sandboxes(network_id))

    def list_other_nodes_by_vtep(self) -> dict[str, str]:
        """Return the other nodes' addresses in the ingress network, by VTEP."""
        return {peer.vtep: peer.address for peer in list_other_nodes(self._topology)}

    def _run_step(self, problems: list[str], step: Callable[..., object], *args: object) -> None:
        """Call `step`; append the message of a SampanError or OSError to `problems`."""
        try:
            step(*args)
        except (SampanError, OSError) as error:
            problems.append(error.message if isinstance(error, SampanError) else str(error))

    def _apply_network(self, state: OverlayState) -> None:
        """Bring one network's devices, peers, names and virtual addresses to `state`."""
        underlay = self._provisioner.underlay
        bridge = overlay_device.make_bridge_name(self._settings.overlay_prefix, state.vni)
        network = state.to_local_network(bridge, state.mtu or self._compute_mtu(state))
        self._provisioner.ensure_swarm_network(network)
        entries = self._entries.pop(state.id, None)
        self._entries[state.id] = overlay_device.sync_peers(
            self._netlink, network, underlay.vtep, state.peers, entries
        )
        self._names.set_swarm_names(state.id, *build_names(state))
        self._vips.update(
            state.id,
            NetworkVips(state.vni, state.services, state.ipv6),
            self._list_sandboxes(state.id),
        )
        self._applied[state.id] = state

    def _apply_mesh(self, effective: Topology, *, force: bool) -> list[str]:
        """Apply the topology's published ports to the return routes and the routing mesh.

        Returns the problems of both. Without an ingress network, removes the mesh.
        """
        ingress = next((state for state in effective.networks if state.ingress), None)
        endpoints = self._controller.list_endpoints(ingress.id) if ingress else {}
        problems = self._return_routes.sync(ingress, effective.mesh, endpoints)
        problems += self._controller.ingress_filter.sync(ingress, effective.mesh, endpoints)
        return problems + self._mesh.apply(ingress, effective.mesh, effective.routes, force=force)

    def _compute_mtu(self, state: OverlayState) -> int:
        """Return the underlay's MTU less the overhead of VXLAN and, if encrypted, WireGuard."""
        encryption_overhead = OVERHEAD_BYTES if OPTION_ENCRYPTED in state.options else 0
        return self._get_underlay_mtu() - encryption_overhead - overlay_device.OVERHEAD_BYTES

    def _get_underlay_mtu(self) -> int:
        """Return the cached MTU of the interface that has this node's VTEP address."""
        if not self._underlay_mtu:
            vtep = self._provisioner.underlay.vtep
            self._underlay_mtu = overlay_device.read_underlay_mtu(self._netlink, vtep)
        return self._underlay_mtu

    def _ensure_encryption(self, networks: Iterable[OverlayState]) -> None:
        """Set up WireGuard and its peers, if one of the networks is encrypted.

        Raises WireGuardUnavailable.
        """
        encrypted = [state for state in networks if OPTION_ENCRYPTED in state.options]
        if encrypted:
            underlay = self._provisioner.underlay
            mtu = self._get_underlay_mtu() - OVERHEAD_BYTES
            self._encryption.ensure(encrypted[0].name, underlay.vtep, underlay.port, mtu)
            keys = {vtep: key for state in encrypted for vtep, key in state.keys.items()}
            self._encryption.sync_peers(keys)

    def ensure_public_key(self) -> str:
        """Return this node's public key, created if needed; "" if WireGuard is unavailable."""
        return self._encryption.ensure_public_key()

    def _list_sandboxes(self, network_id: str) -> dict[str, Path]:
        """Return the namespace paths of the network's containers, by container id."""
        root = self._settings.netns_root
        return {
            container_id: root / container_id
            for container_id in self._controller.list_endpoints(network_id)
        }

    def _remove_unused(self) -> list[str]:
        """Remove the dropped swarm networks that have no containers left; return the failures.

        Their names and virtual addresses are forgotten even if the teardown fails.
        """
        desired_ids = {state.id for state in self._topology.networks}
        problems = list[str]()
        for network in self._table.list_with_devices():
            if network.driver != OVERLAY or network.id in desired_ids:
                continue
            if self._controller.list_endpoints(network.id):  # a container is still connected
                continue
            self._run_step(problems, self._provisioner.tear_down, network)
            self._names.drop_swarm_names(network.id)
            self._vips.forget_network(network.id)
            self._applied.pop(network.id, None)
            self._entries.pop(network.id, None)
        return problems

    def close(self) -> None:
        """Close sockets and threads; devices and rules keep working."""
        self._vips.close()

    def remove_namespaces(self) -> None:
        """Remove the ingress sandbox and WireGuard's namespace, but not the bridges."""
        self._mesh.remove()
        self._encryption.remove()

    def needs_swarm_address(self, request: EndpointRequest) -> bool:
        """Return whether an address must be requested from the swarm first.

        That is so if the network is unknown here, or is an overlay in which the requested address
        isn't assigned to this node.
        """
        try:
            network = self._table.get(request.network_id)
        except NoSuchNetwork:
            return True
        if network.driver != OVERLAY:
            return False
        state = next(
            (overlay for overlay in self._topology.networks if overlay.id == network.id), None
        )
        vtep = self._topology.vtep
        return state is None or not any(
            (peer.address, peer.vtep, peer.node) == (request.ipv4, vtep, False)
            for peer in state.peers
        )

    def destroy_sandbox(self, container_id: str) -> None:
        """Destroy the sandbox, then remove unused overlays that the swarm has dropped.

        Failures to remove an overlay are only logged.
        """
        self._controller.destroy(container_id)
        _log_problems(self._remove_unused())

    def leave(self, container_id: str, network_id: str) -> SandboxEndpoint:
        """Disconnect the container, then remove unused overlays that the swarm has dropped.

        Returns the removed endpoint. Failures to remove an overlay are only logged.
        """
        endpoint = self._controller.leave(container_id, network_id)
        _log_problems(self._remove_unused())
        return endpoint

    # --- stored state --------------------------------------------------------------------

    def _set_underlay(self, topology: Topology) -> None:
        """Take this node's VXLAN address and port from the topology, if it has an address.

        A changed address clears the cached underlay MTU.
        """
        if topology.vtep:
            if topology.vtep != self._provisioner.underlay.vtep:
                self._underlay_mtu = 0
            self._provisioner.underlay.vtep = topology.vtep
            self._provisioner.underlay.port = topology.port

    def _store(self, topology: Topology) -> None:
        """Save the topology to its file if it changed; an empty one removes the file."""
        path = self._settings.topology_path
        if path is None or topology == self._stored:
            return
        if topology == Topology():
            path.unlink(missing_ok=True)
        else:
            path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
            write_atomic(path, msgspec.json.encode(topology), durable=False)
        self._stored = topology


def _log_problems(problems: Iterable[str]) -> None:
    for problem in problems:
        log.warning(fields("overlay.problem", reason=problem))
