"""`-p [ip:][hostPort[-end]:]containerPort[-end][/proto]` and `--expose`."""

from __future__ import annotations

from sampan.errors import InvalidArgument
from sampan.wire.portspec import parse_port_range
from sampan.wire.portspec import parse_published as parse

TYPE_CHECKING = False
if TYPE_CHECKING:
    Bindings = dict[str, list[dict[str, str]]]


def parse_published(spec: str) -> list[tuple[str, dict[str, str]]]:
    """Parse one `-p`, short or long form, into ("80/tcp", `{"HostIp", "HostPort"}`) pairs.

    A container port range gives one pair per port. Raises InvalidArgument.
    """
    if "=" in spec:
        spec = _to_short_form(spec)
    return [
        (f"{port.target}/{port.protocol}", {"HostIp": port.address, "HostPort": port.host})
        for port in parse(spec)
    ]


def _to_short_form(spec: str) -> str:
    """Convert `published=8080,target=80,protocol=tcp` to `8080:80/tcp`.

    A `mode` field is ignored. Raises InvalidArgument for any other field.
    """
    values = {"protocol": "tcp", "published": "", "target": ""}
    for field in spec.split(","):
        key, equals, value = field.partition("=")
        if not equals or key not in {*values, "mode"}:
            raise InvalidArgument(f"invalid field {field}")
        values[key] = value
    published = f"{values['published']}:" if values["published"] else ""
    return f"{published}{values['target']}/{values['protocol']}"


def parse_expose(spec: str) -> list[str]:
    """Expand one `--expose` to ports such as "80/tcp".

    Raises InvalidArgument if it is malformed.
    """
    if ":" in spec:
        raise InvalidArgument(f"invalid port format for --expose: {spec}")
    number, _, protocol = spec.partition("/")
    protocol = protocol.lower() or "tcp"
    try:
        first, last = parse_port_range(number)
    except ValueError as error:
        raise InvalidArgument(
            f"invalid range format for --expose: {spec}, error: {error}"
        ) from error
    return [f"{port}/{protocol}" for port in range(first, last + 1)]


def read_ports(specs: list[str], exposed: list[str]) -> tuple[dict[str, object], Bindings]:
    """Return ExposedPorts and PortBindings for all `-p` and `--expose` flags, sorted by key.

    Published ports are exposed too. Raises InvalidArgument for a malformed value.
    """
    ports: dict[str, object] = {}
    bindings: Bindings = {}
    for spec in specs:
        for port, binding in parse_published(spec):
            ports[port] = {}
            bindings.setdefault(port, []).append(binding)
    for spec in exposed:
        ports.update({port: {} for port in parse_expose(spec)})
    return dict(sorted(ports.items())), dict(sorted(bindings.items()))
