"""Parses the ports in requests: `ExposedPorts` keys and `PortBindings`. Pure."""

from collections.abc import Iterator

from sampan.errors import InvalidArgument
from sampan.network.model import PortRequest, PublishedPort, parse_address
from sampan.wire.containers import ContainerConfig, HostSettings, PortBinding
from sampan.wire.portspec import PROTOCOLS, parse_port_range


class InvalidPortSpec(InvalidArgument):
    def __init__(self, text: str) -> None:
        super().__init__(f'invalid port specification: "{text}"')


def parse_range(text: str, *, spec: str) -> tuple[int, int]:
    """Parse `8080` or `8080-8090` into first and last port; InvalidPortSpec quotes `spec`."""
    try:
        return parse_port_range(text)
    except ValueError as error:
        raise InvalidPortSpec(spec) from error


def parse_port(text: str) -> tuple[int, int, str]:
    """Parse `80/tcp`, `80` or `8000-8010/udp` into first port, last port and protocol.

    The protocol is lowercased, and defaults to tcp. Raises InvalidArgument.
    """
    number, _, proto = text.partition("/")
    proto = proto.lower() or "tcp"
    if proto not in PROTOCOLS:
        raise InvalidArgument(f"invalid proto: {proto}")
    return (*parse_range(number, spec=text), proto)


def list_port_requests(config: ContainerConfig, host: HostSettings) -> Iterator[PortRequest]:
    """Yield the ports to publish: the bindings, and with `-P` every other exposed port.

    A key without bindings gets a random host port, and a key with a range publishes only its first
    port. Raises InvalidArgument for an invalid port or address, or a binding of port 0.
    """
    bound = set()
    for text, bindings in sorted((host.PortBindings or {}).items()):
        first, _, proto = parse_port(text)
        if first == 0:
            raise InvalidPortSpec(text)
        bound.add((first, proto))
        for binding in bindings or [PortBinding()]:
            yield _parse_binding(first, proto, binding)
    if host.PublishAllPorts:
        for text in sorted(config.ExposedPorts or {}):
            first, last, proto = parse_port(text)
            for number in range(first, last + 1):
                if (number, proto) not in bound:
                    yield PortRequest(proto=proto, container_port=number)


def _parse_binding(port: int, proto: str, binding: PortBinding) -> PortRequest:
    """Convert a binding into a request.

    Raises InvalidArgument for a bad host port or address. `host_port` is 0 for any port, and
    `host_port_end` is 0 unless a range is given.
    """
    start = 0
    end = 0
    if binding.HostPort:
        start, end = parse_range(binding.HostPort, spec=binding.HostPort)
    if binding.HostIp:
        try:
            parse_address(binding.HostIp)
        except ValueError as error:
            raise InvalidArgument(f"invalid IP address: {binding.HostIp}") from error
    return PortRequest(
        proto=proto,
        container_port=port,
        host_ip=binding.HostIp,
        host_port=start,
        host_port_end=end if end != start else 0,
    )


def list_exposed(config: ContainerConfig, host: HostSettings) -> list[tuple[int, str]]:
    """Return the exposed and published ports as sorted (number, protocol); skip invalid ones."""
    exposed: set[tuple[int, str]] = set()
    for text in (*(config.ExposedPorts or ()), *(host.PortBindings or ())):
        try:
            first, last, proto = parse_port(text)
        except InvalidArgument:  # Docker accepts any text for an exposed port
            continue
        exposed.update((number, proto) for number in range(first, last + 1))
    return sorted(exposed)


def describe_bindings(
    ports: tuple[PublishedPort, ...], exposed: list[tuple[int, str]]
) -> dict[str, list[PortBinding] | None]:
    """Return `NetworkSettings.Ports` of a running container; None for unpublished ports."""
    port_bindings: dict[str, list[PortBinding] | None] = {
        f"{port}/{proto}": None for port, proto in exposed
    }
    for port in ports:
        key = f"{port.container_port}/{port.proto}"
        entries = port_bindings.get(key) or []
        entries.append(PortBinding(HostIp=port.host_ip, HostPort=str(port.host_port)))
        port_bindings[key] = entries
    return port_bindings
