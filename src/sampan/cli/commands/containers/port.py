"""`port`: where a container's ports are published."""

from sampan.cli.command import Command, Exit
from sampan.cli.commands.containers.lifecycle import container_path
from sampan.cli.commands.containers.listing import format_binding
from sampan.cli.context import Context
from sampan.lib.text.flags import Flags


def _make_sort_key(port: str) -> tuple[int, str]:
    """Split a port such as "80/tcp" into its number and protocol, for sorting."""
    number, _, protocol = port.partition("/")
    return int(number), protocol


def run_port(context: Context, _flags: Flags, args: list[str]) -> None:
    """Print all port mappings by port, or the host addresses of one port (default tcp).

    Raises Exit if that port is invalid or not published.
    """
    inspected = context.client.get(container_path(args[0], "/json"))
    ports = inspected["NetworkSettings"].get("Ports") or {}
    if len(args) > 1:
        number, _, protocol = args[1].partition("/")
        key = f"{number}/{protocol or 'tcp'}"
        if not number.isdecimal():
            raise Exit(1, f"Error: invalid port ({args[1]})")
        if not ports.get(key):
            raise Exit(1, f"Error: No public port '{args[1]}' published for {args[0]}")
        for binding in ports[key]:
            context.out(format_binding(binding) + "\n")
        return
    for port in sorted(ports, key=_make_sort_key):
        for binding in ports[port] or ():
            context.out(f"{port} -> {format_binding(binding)}\n")


PORT = Command(run_port, "CONTAINER [PRIVATE_PORT[/PROTO]]")
