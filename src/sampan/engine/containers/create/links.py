"""`--link` on the default bridge: names, /etc/hosts lines and environment of other containers.

Pure. A link copies, as Docker does, the linked container's whole environment under the alias, and a
block of variables for each exposed port::

    DB_NAME=/web/db                        DB_ENV_TOKEN=t
    DB_PORT=tcp://172.17.0.2:5432          (the lowest exposed port)
    DB_PORT_5432_TCP=tcp://172.17.0.2:5432
    DB_PORT_5432_TCP_ADDR=172.17.0.2  DB_PORT_5432_TCP_PORT=5432  DB_PORT_5432_TCP_PROTO=tcp

For consecutive ports of one protocol `_START` and `_END` variables name the whole range.
"""

from collections.abc import Iterator, Sequence
from itertools import groupby

from sampan.engine.containers.create.ports import list_exposed
from sampan.engine.containers.record import Container
from sampan.errors import InvalidArgument
from sampan.lib.ids import shorten_id
from sampan.network.model import BRIDGE
from sampan.network.ports.ruleset import LinkRule

Port = tuple[int, str]


def parse_link(text: str) -> tuple[str, str]:
    """Return name and alias of `name:alias`, `name` or `/name:/parent/alias`.

    A bare name is its own alias. Raises InvalidArgument for "" or more than one colon.
    """
    if not text:
        raise InvalidArgument("empty string specified for links")
    parts = text.split(":")
    if len(parts) > 2:
        raise InvalidArgument(f"bad format for links: {text}")
    if len(parts) == 1:
        return text, text
    name, alias = parts
    return name.removeprefix("/"), alias.rpartition("/")[2]


def make_link_rules(source: Container, target: Container, owner: Container) -> list[LinkRule]:
    """Return the rules that open the target's exposed ports on a bridge with `icc=false`.

    `owner` is the container whose network the target uses, usually the target itself. There are no
    rules if `source` or `owner` has no address on the default bridge.
    """
    source_ip = find_bridge_address(source)
    target_ip = find_bridge_address(owner)
    if not source_ip or not target_ip:
        return []
    return [
        LinkRule(proto, source_ip, target_ip, port)
        for port, proto in list_exposed(target.config, target.host)
    ]


def find_bridge_address(container: Container) -> str:
    """Return the container's IPv4 address on the default bridge; "" if it has none."""
    attachment = container.networks.get(BRIDGE)
    return attachment.endpoint.ipv4 if attachment and attachment.endpoint else ""


def format_link(container: Container, target: Container, alias: str) -> str:
    """Format a link as `inspect` shows it: `/TARGET:/CONTAINER/ALIAS`."""
    return f"/{target.name}:/{container.name}/{alias}"


def format_hosts_entry(target: Container, alias: str) -> str:
    """Return alias, host name (or short id) and name of the target, each once, for /etc/hosts."""
    names = dict.fromkeys((alias, target.config.Hostname or shorten_id(target.id), target.name))
    return " ".join(names)


def make_link_environment(
    parent: Container, target: Container, alias: str, address: str
) -> list[str]:
    """Return the environment variables of one link, as listed in the module docstring.

    TCP ports come first. The target's HOME and PATH are not copied.
    """
    prefix = alias.replace("-", "_").upper()
    variables = []
    ordered = sorted(
        list_exposed(target.config, target.host), key=lambda port: (port[1] != "tcp", port[0])
    )
    if ordered:
        number, proto = ordered[0]
        variables.append(f"{prefix}_PORT={proto}://{address}:{number}")
    for port_range in _group_consecutive(ordered):
        variables += _make_port_variables(prefix, address, port_range)
    variables.append(f"{prefix}_NAME=/{parent.name}/{alias}")
    for entry in target.config.Env or ():
        name, equals, value = entry.partition("=")
        if equals and name not in {"HOME", "PATH"}:
            variables.append(f"{prefix}_ENV_{name}={value}")
    return variables


def _make_port_variables(prefix: str, address: str, port_range: Sequence[Port]) -> Iterator[str]:
    """Yield the `--link` environment variables for a range of consecutive ports."""
    if len(port_range) > 1:
        (start, proto) = port_range[0]
        (end, _) = port_range[-1]
        base = f"{prefix}_PORT_{start}_{proto.upper()}"
        yield f"{base}_START={proto}://{address}:{start}"
        yield f"{base}_PORT_START={start}"
        yield f"{base}_END={proto}://{address}:{end}"
        yield f"{base}_PORT_END={end}"
    for number, proto in port_range:
        base = f"{prefix}_PORT_{number}_{proto.upper()}"
        yield f"{base}={proto}://{address}:{number}"
        yield f"{base}_ADDR={address}"
        yield f"{base}_PORT={number}"
        yield f"{base}_PROTO={proto}"


def _group_consecutive(ports: Sequence[Port]) -> Iterator[list[Port]]:
    """Yield ranges of consecutive ports with the same protocol."""
    for _, port_range in groupby(
        enumerate(ports), key=lambda item: (item[1][1], item[1][0] - item[0])
    ):
        yield [port for _, port in port_range]
