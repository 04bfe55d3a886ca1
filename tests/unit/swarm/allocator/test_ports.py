from sampan.swarm.allocator.ports import FIRST_DYNAMIC_PORT, LAST_DYNAMIC_PORT, MeshPortAllocator
from sampan.swarm.model import Service, ServiceEndpoint
from sampan.wire.services import PortConfig
from simulation.objects import spec


def ingress_port(target, published=0):
    return PortConfig(Protocol="tcp", TargetPort=target, PublishedPort=published)


def _service(name, *ports, given=()):
    return Service(id=name, spec=spec(name, ports=ports), endpoint=ServiceEndpoint(ports=given))


def test_a_port_belongs_to_one_service_until_it_is_released():
    ports = MeshPortAllocator()
    held = _service("a", ingress_port(1, 80), given=(ingress_port(1, 80),))
    ports.sync(held)
    assert ports.allocate(_service("b", ingress_port(2, 80))) is None
    assert ports.allocate(_service("b", ingress_port(2, 81))) == (ingress_port(2, 81),)
    udp = PortConfig(Protocol="udp", TargetPort=2, PublishedPort=80)
    assert ports.allocate(_service("c", udp)) == (udp,)
    ports.release("a")
    assert ports.allocate(_service("d", ingress_port(2, 80))) == (ingress_port(2, 80),)


def test_ports_that_a_stored_service_no_longer_has_are_released():
    ports = MeshPortAllocator()
    ports.sync(_service("a", given=(ingress_port(1, 80),)))
    ports.sync(_service("a", given=(ingress_port(1, 81),)))
    assert ports.allocate(_service("b", ingress_port(2, 80))) is not None


def test_port_allocation_wraps_around_the_pool():
    ports = MeshPortAllocator()
    count = LAST_DYNAMIC_PORT - FIRST_DYNAMIC_PORT + 1
    given = []
    for number in range(count + 1):
        name = str(number)
        [port] = ports.allocate(_service(name, ingress_port(80))) or ()
        given.append(port.PublishedPort)
        ports.release(name)
    assert given == [*range(FIRST_DYNAMIC_PORT, LAST_DYNAMIC_PORT + 1), FIRST_DYNAMIC_PORT]


def test_the_same_target_keeps_its_number():
    ports = MeshPortAllocator()
    had = (ingress_port(80, 30007), ingress_port(80, 30009))
    service = _service("a", ingress_port(80), ingress_port(80), ingress_port(81), given=had)
    ports.sync(service)
    allocated = ports.allocate(service) or ()
    assert [port.PublishedPort for port in allocated] == [30007, 30009, FIRST_DYNAMIC_PORT]
