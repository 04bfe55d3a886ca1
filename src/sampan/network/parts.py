"""Create, start and shut down the objects that live on the networking thread.

All three steps run on that thread, in dependency order.
"""

import threading
from contextlib import ExitStack
from typing import TYPE_CHECKING

from msgspec import Struct

from sampan.linux.net.netlink import Netlink
from sampan.linux.net.nftwin import NftTwin
from sampan.linux.net.nfwatch import RulesetWatch
from sampan.network.bridge.attachments import EndpointDevices
from sampan.network.bridge.gwbridge import GatewayBridge
from sampan.network.bridge.provision import Provisioner
from sampan.network.controller import SandboxController
from sampan.network.dns.table import NameTable
from sampan.network.ipam import NetworkAddresses
from sampan.network.model import NetworkSettings
from sampan.network.networks import NetworkTable
from sampan.network.overlay.mesh import Mesh
from sampan.network.overlay.overlays import Overlays
from sampan.network.overlay.return_routes import ReturnRoutes
from sampan.network.overlay.vips import VirtualAddresses
from sampan.network.ports.firewall import ContainerLinkRules, Firewall
from sampan.network.ports.no_firewall import NoFirewall
from sampan.network.ports.portmap import PortReservations
from sampan.network.ports.publisher import PortPublisher
from sampan.network.ports.rule_repairs import RuleRepairer, ThreadCall

if TYPE_CHECKING:
    from sampan.network.rootless.boundary import RootlessNamespaces


class NetworkParts(Struct, frozen=True, kw_only=True):
    settings: NetworkSettings
    netlink: Netlink
    nft: NftTwin
    ruleset_watch: RulesetWatch
    firewall: Firewall
    repairer: RuleRepairer
    publisher: PortPublisher
    link_rules: ContainerLinkRules
    addresses: NetworkAddresses
    provisioner: Provisioner
    controller: SandboxController
    mesh: Mesh
    overlays: Overlays

    def start(self) -> None:
        """Set up the firewall and the networks in the kernel, and load the stored overlays."""
        self.settings.netns_root.mkdir(parents=True, exist_ok=True)
        self.provisioner.start()
        self.overlays.load()

    def close(self, *, remove: bool) -> None:
        """Close all sockets; with `remove`, also remove networks and rules from the kernel."""
        with ExitStack() as cleanup:
            for resource in (self.netlink, self.nft, self.ruleset_watch):
                cleanup.callback(resource.close)
            cleanup.callback(self.overlays.close)
            cleanup.callback(self.controller.permanent.close)
            self.publisher.close()
            if remove:
                self.overlays.remove_namespaces()
                self.firewall.remove()
                self.provisioner.remove_all_devices()


def open_parts(
    settings: NetworkSettings,
    table: NetworkTable,
    names: NameTable,
    call: ThreadCall,
    rootless: "RootlessNamespaces | None" = None,
) -> NetworkParts:
    """Create all parts and load the networks; the host is unchanged. `call` runs on this thread."""
    netlink, nft, watch = _open_sockets(table)
    firewall, publisher = _make_publisher(settings, nft, rootless)
    addresses = NetworkAddresses()
    host = rootless.host if rootless else netlink
    provisioner = Provisioner(table, settings, netlink, firewall, addresses, host=host)
    attachments = EndpointDevices(
        settings=settings, provisioner=provisioner, addresses=addresses, netlink=netlink
    )
    gwbridge = GatewayBridge(table=table, provisioner=provisioner, attachments=attachments)
    vips = VirtualAddresses()
    return_routes = ReturnRoutes(settings.netns_root)
    controller = SandboxController(
        settings=settings,
        table=table,
        provisioner=provisioner,
        attachments=attachments,
        publisher=publisher,
        names=names,
        gwbridge=gwbridge,
        vips=vips,
        return_routes=return_routes,
        addresses=addresses,
        find_host_address=rootless.find_host_address if rootless else lambda: "",
    )
    mesh = Mesh(settings=settings, controller=controller, publisher=publisher)
    return NetworkParts(
        settings=settings,
        netlink=netlink,
        nft=nft,
        ruleset_watch=watch,
        firewall=firewall,
        repairer=RuleRepairer(table=settings.table_name, watch=watch, firewall=firewall, call=call),
        publisher=publisher,
        link_rules=ContainerLinkRules(firewall),
        addresses=addresses,
        provisioner=provisioner,
        controller=controller,
        mesh=mesh,
        overlays=Overlays(
            settings=settings,
            table=table,
            provisioner=provisioner,
            netlink=netlink,
            names=names,
            vips=vips,
            return_routes=return_routes,
            controller=controller,
            gwbridge=gwbridge,
            mesh=mesh,
        ),
    )


def _make_publisher(
    settings: NetworkSettings, nft: NftTwin, rootless: "RootlessNamespaces | None"
) -> tuple[Firewall, PortPublisher]:
    """Create the firewall and its port publisher; a `NoFirewall` if rules are disabled.

    A rootless engine reserves ports through `rootless`.
    """
    firewall_class = Firewall if settings.rules else NoFirewall
    firewall = firewall_class(
        settings.table_name, nft, ipv6=settings.rules6, firewall_mode=settings.firewall_mode
    )
    tag = settings.table_name.partition("_")[2]  # the default data root has none
    reservations = rootless.ports if rootless else PortReservations(tag)
    return firewall, PortPublisher(firewall, relay=settings.relay, reservations=reservations)


def _open_sockets(table: NetworkTable) -> tuple[Netlink, NftTwin, RulesetWatch]:
    """Open the sockets to the kernel and load the networks; close the sockets if that fails."""
    with ExitStack() as undo:
        netlink = undo.enter_context(Netlink())
        nft = undo.enter_context(NftTwin())
        watch = RulesetWatch(threading.get_native_id())
        undo.callback(watch.close)
        table.load()
        undo.pop_all()
    return netlink, nft, watch
