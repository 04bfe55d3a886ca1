"""Networks of the swarm: made, refused, removed, shown with who is in them."""

import msgspec
import pytest

from sampan.errors import AlreadyExists, InvalidArgument, NotFound, Unsupported
from sampan.swarm.control.networks import VNI_OPTION, view_network
from sampan.swarm.model import Service, ServiceEndpoint, VirtualIP
from sampan.swarm.states import TaskState
from sampan.wire.networks import NetworkContainer, NetworkCreate
from sampan.wire.services import PortConfig
from simulation.objects import node, place, spec, task
from unit.swarm.control.conftest import PRECONDITION, refused, shown


def create_network(manager, name="ov", **more):
    asked = msgspec.convert({"Name": name, "Driver": "overlay", **more}, NetworkCreate)
    return manager.do(manager.control.networks.create(asked))


def test_a_swarm_network_is_shown_as_dockerd_shows_it(manager):
    create_network(manager, Attachable=True, Labels={"q": "r"})
    view_ = shown(view_network(manager.control.networks.get("ov")))
    assert view_["Scope"] == "swarm"
    assert view_["IPAM"] == {"Driver": "default", "Options": None, "Config": []}
    assert view_["Attachable"] is True


def test_a_network_s_nodes_and_services_as_docker_shows_them(manager):
    """The documents are dockerd 20.10's, but for what it numbers itself."""
    port = PortConfig(Protocol="tcp", TargetPort=80, PublishedPort=8081, PublishMode="ingress")
    manager.network("mesh", ingress=True)
    manager.network("app", subnets=("10.0.1.0/24",), gateways=("10.0.1.1",))
    places = {"meshid": "10.0.0", "appid": "10.0.1"}
    for number in (1, 2):
        at = place("meshid", f"10.0.0.{number}/24")
        manager.put(node(f"node{number}", data_path_addr=f"192.0.2.{number}", attachments=(at,)))
    for name, mode in (("web", "vip"), ("turns", "dnsrr")):
        vips = tuple(
            VirtualIP(network_id=network_id, addr=f"{net}.9/24")
            for network_id, net in places.items()
        )
        endpoint = ServiceEndpoint(mode=mode, ports=(port,), virtual_ips=vips)
        manager.put(Service(id=name, spec=spec(name), endpoint=endpoint))
    states = {"web": TaskState.RUNNING, "turns": TaskState.RUNNING, "over": TaskState.FAILED}
    for number, (name, state) in enumerate(states.items(), start=5):
        own = tuple(place(network_id, f"{net}.{number}/24") for network_id, net in places.items())
        manager.put(task(f"t{number}", state, service_id=name, service_name=name, networks=own))
    networks = manager.control.networks

    def detailed(name, *, verbose=True, containers=None):
        network = networks.get(name)
        view = view_network(network, containers)
        return shown(networks.add_details(view, network, verbose=verbose))

    assert detailed("app")["Peers"] == [{"Name": "node1", "IP": "192.0.2.1"}]
    assert detailed("mesh")["Peers"][1] == {"Name": "node2", "IP": "192.0.2.2"}
    counts = {"IPsInUse": 6, "DynamicIPsAvailable": 250}  # two tasks, a VIP, the gateway, the ends
    assert detailed("app")["Status"] == {"IPAM": {"Subnets": {"10.0.1.0/24": counts}}}
    here = {"c": NetworkContainer(EndpointID="e", IPv4Address="10.0.1.5/24")}
    services = detailed("app", containers=here)["Services"]
    assert set(services) == {"web", "turns"}
    assert services["turns"]["VIP"] == "<nil>"
    info = {"Host IP": "192.0.2.1"}
    assert services["web"] == {
        "VIP": "10.0.1.9",
        "Ports": [],
        "LocalLBIndex": 0,
        "Tasks": [{"Name": "web.1.t5", "EndpointID": "e", "EndpointIP": "10.0.1.5", "Info": info}],
    }
    assert detailed("mesh")["Services"]["web"]["Ports"] == ["Target: 80, Publish: 8081"]
    assert "Services" not in detailed("app", verbose=False)


def subnet(text, part=""):
    return {"IPAM": {"Config": [{"Subnet": text, "IPRange": part}]}}


@pytest.mark.parametrize(
    ("asked", "kind", "why"),
    [
        ({"Ingress": True}, AlreadyExists, r"ingress network \(.*\) is already present"),
        ({"name": "old"}, AlreadyExists, "network with name old already exists"),
        ({"name": "a b"}, InvalidArgument, "name must be valid as a DNS name component"),
        ({"Options": {"encrypted": ""}}, Unsupported, "WireGuard in the nodes' kernels, and none"),
        (subnet("10.0.8.0/22"), InvalidArgument, "Pool overlaps with other one on this address"),
        (subnet("10.5.0.0/24", "x"), InvalidArgument, "invalid range x"),
        (subnet("10.5.0.0/24", "10.6.0.0/25"), InvalidArgument, "does not contain range"),
        ({"EnableIPv4": False}, InvalidArgument, "IPv4 cannot be disabled in a Swarm scoped"),
        ({"Options": {VNI_OPTION: "5000"}}, Unsupported, "assigns network IDs automatically"),
        ({"ConfigFrom": {"Network": "c"}}, Unsupported, "from a configuration network"),
    ],
)
def test_invalid_networks_are_refused(manager, asked, kind, why):
    create_network(manager, "in", Driver="", Ingress=True)
    manager.network("old", subnets=("10.0.9.0/24",), vni=4097)
    with pytest.raises(kind, match=why):
        create_network(manager, **asked)


def test_a_network_in_use_cannot_be_removed(manager):
    identifier = create_network(manager)
    networks = manager.control.networks
    why = (
        f"network {identifier} is in use by service {manager.service(Networks=[{'Target': 'ov'}])}"
    )
    with refused(PRECONDITION + why, InvalidArgument):
        manager.do(networks.remove(networks.get("ov")))
    manager.do(manager.control.services.remove("web"))
    manager.do(networks.remove(networks.get("ov")))
    with pytest.raises(NotFound, match="network ov not found"):
        networks.get("ov")
