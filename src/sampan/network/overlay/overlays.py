"""Reconcile the overlay networks on this node with the swarm's topology.

`apply` takes a complete `Topology` and applies the difference: it sets up new networks (bridge and
VXLAN device), writes their peers, replaces names and virtual addresses, updates the mesh, and
removes dropped networks once their last container has left. It is idempotent. A step that fails is
reported and retried, by the caller of `apply` or else by `catch_up`; the other steps continue.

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
from sampan.network.overlay.encryption import EncryptedPath
from sampan.network.overlay.failure_detector import exclude_nodes, list_other_nodes
from sampan.network.overlay.mesh import Mesh
from sampan.network.overlay.model import OPTION_ENCRYPTED, OverlayState, Topology
from sampan.network.overlay.names import build_names
from sampan.network.overlay.return_routes import ReturnWays
from sampan.network.overlay.vips import LONGEST_REST_S, Served, VirtualAddresses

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
        ways: ReturnWays,
        controller: SandboxController,
        outlets: GatewayBridge,
        mesh: Mesh,
    ) -> None:
        self._settings = settings
        self._table = table
        self._provisioner = provisioner
        self._netlink = netlink
        self._names = names
        self._vips = vips
        self._ways = ways
        self._controller = controller
        self._outlets = outlets
        self._mesh = mesh
        key_path = settings.topology_path and settings.topology_path.with_name("encryption.key")
        self._encryption = EncryptedPath(settings.encrypted_path, key_path)
        self._topology = Topology()
        self._silent: frozenset[str] = frozenset()  # VTEPs of nodes that miss their probes
        self._known: dict[str, OverlayState] = {}  # as applied, by network id
        self._entries: dict[str, overlay_device.Entries | None] = {}  # by network id
        self._kept: Topology | None = None  # on disk
        self._failures: list[str] = []  # from the last change, if no caller retries it
        self._underlay_mtu = 0  # 0: not looked up yet; the lookup is slow with many links

    # --- a start of the daemon -----------------------------------------------------------

    def load(self) -> None:
        """Load the stored names and virtual addresses, before containers are restored."""
        path = self._settings.topology_path
        if path is None or not path.exists():
            return
        try:
            self._topology = msgspec.json.decode(path.read_bytes(), type=Topology)
        except (OSError, msgspec.DecodeError) as error:
            log.warning(fields("overlay.topology_lost", reason=error))
            return
        self._kept = self._topology
        self._set_underlay(self._topology)
        for state in self._topology.networks:
            self._names.set_swarm_names(state.id, *build_names(state))
            self._vips.set(state.id, Served(state.vni, state.services, state.ipv6), {})

    def resume(self) -> None:
        """Apply the stored topology to the kernel, after all containers are restored."""
        self._apply_again(thorough=True)

    # --- changes -------------------------------------------------------------------------

    def apply(self, topology: Topology, *, thorough: bool = False) -> list[str]:
        """Store and apply a topology; return the failures.

        With `force`, unchanged parts are rewritten too. An empty topology also deletes this node's
        WireGuard key.
        """
        if thorough:
            self._known.clear()
            self._entries.clear()
            self._underlay_mtu = 0
        problems: list[str] = []
        self._try(problems, self._store, topology)  # a full disk must not stop networking
        self._topology = topology
        self._set_underlay(topology)
        if topology.networks:
            self._try(problems, self._outlets.ensure)
        self._try(problems, self._encrypt, topology.networks)
        led = exclude_nodes(topology, self._silent)
        for state in led.networks:
            if self._known.get(state.id) != state:
                self._try(problems, self._apply_one, state)
        self._try(problems, lambda: problems.extend(self._apply_mesh(led, thorough=thorough)))
        problems += self._retire_unused()
        if topology == Topology():
            self._encryption.forget()
        return problems

    def avoid(self, silent: frozenset[str]) -> None:
        """Stop routing traffic to the nodes with these VTEPs, and resume it to all others."""
        if silent == self._silent:
            return
        log.warning(fields("overlay.silent_nodes", ends=",".join(sorted(silent)) or "none"))
        self._silent = silent
        self._apply_again()

    def _apply_again(self, *, thorough: bool = False) -> None:
        """Apply the last topology, log new failures, and leave all of them to `catch_up`."""
        known, self._failures = self._failures, self.apply(self._topology, thorough=thorough)
        _report(problem for problem in self._failures if problem not in known)

    @property
    def late_s(self) -> float | None:
        """The seconds until `catch_up` is due; None if no rules are postponed or failed."""
        late_s = self._vips.late_s
        return LONGEST_REST_S if late_s is None and self._failures else late_s

    def catch_up(self) -> None:
        """Write the rules that were postponed or that failed."""
        if self._failures:
            self._apply_again()
        for network_id in self._vips.late():
            self._vips.catch_up(network_id, self._list_sandboxes(network_id))

    def other_nodes(self) -> dict[str, str]:
        """Return the other nodes' addresses in the ingress network, by VTEP."""
        return {peer.vtep: peer.address for peer in list_other_nodes(self._topology)}

    def _try(self, problems: list[str], step: Callable[..., object], *args: object) -> None:
        """Call `step`, and append its failure to `problems`."""
        try:
            step(*args)
        except (SampanError, OSError) as error:
            problems.append(error.message if isinstance(error, SampanError) else str(error))

    def _apply_one(self, state: OverlayState) -> None:
        """Bring one network's devices, peers, names and virtual addresses to `state`."""
        underlay = self._provisioner.underlay
        bridge = overlay_device.make_bridge_name(self._settings.overlay_prefix, state.vni)
        network = state.network(bridge, state.mtu or self._compute_mtu(state))
        self._provisioner.adopt(network)
        entries = self._entries.pop(state.id, None)
        self._entries[state.id] = overlay_device.sync_peers(
            self._netlink, network, underlay.vtep, state.peers, entries
        )
        self._names.set_swarm_names(state.id, *build_names(state))
        self._vips.set(
            state.id, Served(state.vni, state.services, state.ipv6), self._list_sandboxes(state.id)
        )
        self._known[state.id] = state

    def _apply_mesh(self, led: Topology, *, thorough: bool) -> list[str]:
        """Apply the topology's published ports to the routing mesh; return the problems."""
        ingress = next((state for state in led.networks if state.ingress), None)
        there = self._controller.containers_on(ingress.id) if ingress else {}
        problems = self._ways.set(ingress, led.mesh, there)
        return problems + self._mesh.apply(ingress, led.mesh, thorough=thorough)

    def _compute_mtu(self, state: OverlayState) -> int:
        below = OVERHEAD_BYTES if OPTION_ENCRYPTED in state.options else 0
        return self._get_underlay_mtu() - below - overlay_device.OVERHEAD_BYTES

    def _get_underlay_mtu(self) -> int:
        """Return the MTU of the interface below the tunnels."""
        if not self._underlay_mtu:
            vtep = self._provisioner.underlay.vtep
            self._underlay_mtu = overlay_device.read_underlay_mtu(self._netlink, vtep)
        return self._underlay_mtu

    def _encrypt(self, networks: Iterable[OverlayState]) -> None:
        """Set up WireGuard and its peers, if one of the networks is encrypted."""
        encrypted = [state for state in networks if OPTION_ENCRYPTED in state.options]
        if encrypted:
            underlay = self._provisioner.underlay
            mtu = self._get_underlay_mtu() - OVERHEAD_BYTES
            self._encryption.ensure(encrypted[0].name, underlay.vtep, underlay.port, mtu)
            keys = {end: key for state in encrypted for end, key in state.keys.items()}
            self._encryption.sync(keys)

    def public_key(self) -> str:
        """Return this node's public key, created if needed; "" if WireGuard is unavailable."""
        return self._encryption.public_key()

    def _list_sandboxes(self, network_id: str) -> dict[str, Path]:
        root = self._settings.netns_root
        return {
            container_id: root / container_id
            for container_id in self._controller.containers_on(network_id)
        }

    def _retire_unused(self) -> list[str]:
        """Remove the dropped swarm networks that have no containers left; return the failures."""
        wanted = {state.id for state in self._topology.networks}
        problems = list[str]()
        for network in self._table.list_with_devices():
            if network.driver != OVERLAY or network.id in wanted:
                continue
            if self._controller.containers_on(network.id):  # a container is still connected
                continue
            self._try(problems, self._provisioner.take_down, network)
            self._names.drop_swarm_names(network.id)
            self._vips.drop(network.id)
            self._known.pop(network.id, None)
            self._entries.pop(network.id, None)
        return problems

    def close(self) -> None:
        """Close sockets and threads; devices and rules keep working."""
        self._vips.close()

    def withdraw(self) -> None:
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
        """Destroy the sandbox, then remove unused overlays that the swarm has dropped."""
        self._controller.destroy(container_id)
        _report(self._retire_unused())

    def leave(self, container_id: str, network_id: str) -> SandboxEndpoint:
        """Disconnect the container, then remove unused overlays that the swarm has dropped."""
        endpoint = self._controller.leave(container_id, network_id)
        _report(self._retire_unused())
        return endpoint

    # --- stored state --------------------------------------------------------------------

    def _set_underlay(self, topology: Topology) -> None:
        """Take this node's VXLAN address and port from the topology, if it has them."""
        if topology.vtep:
            if topology.vtep != self._provisioner.underlay.vtep:
                self._underlay_mtu = 0
            self._provisioner.underlay.vtep = topology.vtep
            self._provisioner.underlay.port = topology.port

    def _store(self, topology: Topology) -> None:
        """Save the topology to its file if it changed; an empty one removes the file."""
        path = self._settings.topology_path
        if path is None or topology == self._kept:
            return
        if topology == Topology():
            path.unlink(missing_ok=True)
        else:
            path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
            write_atomic(path, msgspec.json.encode(topology), durable=False)
        self._kept = topology


def _report(problems: Iterable[str]) -> None:
    for problem in problems:
        log.warning(fields("overlay.problem", reason=problem))
