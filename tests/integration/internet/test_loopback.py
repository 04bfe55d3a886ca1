"""Loopback means this machine: what a neighbour reaches by adding routes, in both publish modes."""

import pytest

from integration.harness import eventually
from integration.internet.neighbours import PROTOCOLS, SILENCE_S, Target, publish, route_loopback
from integration.internet.servers import Server
from integration.network.arena import UDP
from released.versions import find_program
from sampan.engine.domains.targets import SLOTS, derive_address

pytestmark = pytest.mark.timeout(180)

OPTION = "com.docker.network.bridge."


@pytest.fixture(scope="module", params=[(), ("--publish-mode", "firewall")], ids=["open", "gated"])
def server(request):
    with Server(*request.param).running() as made:
        route_loopback(made.visitor, made.visitor.router)
        made.shell("sysctl net.ipv4.conf.all.route_localnet=1")  # as kube-proxy leaves it
        made.docker("network", "create", "--ipv6", "both")
        yield made


@pytest.fixture(scope="module")
def target(server):
    ports = publish("8000", "127.0.0.1:8001", "127.9.8.7:8002", "[::1]:8003")
    made = Target(server, "target", "--network", "both", *ports)
    for address in (server.visitor.router, server.visitor.router6):
        await_open(made, server.visitor, address, 8000)
    return made


def await_open(target, client, address, port):
    """Wait until both protocols arrive: a new interface may lose its first packets."""
    eventually(lambda: target.hears(client, address, port, limit_s=2) == PROTOCOLS)


def test_a_loopback_port_is_reachable_only_from_the_host(server, target):
    for address, port in (("127.0.0.1", 8001), ("127.9.8.7", 8002)):
        await_open(target, server.place, address, port)
        assert target.hears(server.visitor, address, port) == ()
    assert target.hears(server.visitor, server.visitor.router, 8001) == ()
    assert target.hears(server.visitor, server.visitor.router6, 8003) == ()


def test_the_hidden_port_of_a_domain_is_reachable_only_from_the_host(server):
    site = Target(server, "site", "-l", "org.sampan.domain=shop.localhost:80")
    address = derive_address("shop.localhost")
    eventually(lambda: site.hears(server.place, address, SLOTS[0]))
    assert site.hears(server.visitor, address, SLOTS[0]) == ()
    server.docker("rm", "-f", "site")


def test_a_route_to_a_containers_address_opens_nothing(server, target):
    for kind in ("IPAddress", "GlobalIPv6Address"):
        for port in (80, 81):
            assert target.hears(server.visitor, target.endpoint[kind], port, inner=port) == ()


def test_a_trusted_interface_reaches_no_port_that_is_only_on_loopback(server):
    trust = f"{OPTION}trusted_host_interfaces={server.visitor.interface}"
    server.docker("network", "create", "-o", trust, "trusting")
    public = Target(server, "public", "--network", "trusting", *publish("8010"))
    private = Target(server, "private", "--network", "trusting", *publish("127.0.0.1:8011"))
    await_open(public, server.visitor, public.endpoint["IPAddress"], 80)
    await_open(private, server.place, "127.0.0.1", 8011)
    assert private.hears(server.visitor, private.endpoint["IPAddress"], 80) == ()


def test_a_container_cannot_pose_as_this_machine(server):
    forger = Target(server, "forger")
    gateway = forger.endpoint["Gateway"]
    route_loopback(forger, gateway)
    service = server.place.listen(999, kind=UDP)
    forger.connect(gateway, 999, UDP).send(b"honest")
    assert service.recv(9) == b"honest"
    forged = forger.open_socket(gateway, UDP)
    forged.setsockopt(0, 19, 1)  # IP_TRANSPARENT
    forged.bind(("127.0.0.2", 0))
    forged.sendto(b"forged", (gateway, 999))
    service.settimeout(SILENCE_S)
    with pytest.raises(TimeoutError):
        service.recv(9)


def test_an_upgrade_closes_the_ports_and_connections_of_running_containers():
    server = Server()
    today = server.command
    server.command = (str(find_program("42acd119")),)
    with server.running():
        route_loopback(server.visitor, server.visitor.router)
        target = Target(server, "target", *publish("127.0.0.1:8001"))
        await_open(target, server.visitor, "127.0.0.1", 8001)
        intruder = server.visitor.connect("127.0.0.1", 8001)
        end, _ = target.listeners["tcp", 80].accept()
        server.change_command(today)
        await_open(target, server.place, "127.0.0.1", 8001)
        assert target.hears(server.visitor, "127.0.0.1", 8001) == ()
        intruder.send(b"still")
        end.settimeout(SILENCE_S)
        with end, pytest.raises(TimeoutError):
            end.recv(9)
