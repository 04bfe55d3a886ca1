"""`network connect` and `network disconnect`."""

from sampan.cli.command import Command
from sampan.cli.commands.networks.listing import network_path
from sampan.cli.context import Context
from sampan.lib.text.flags import Flag, Flags


def run_network_connect(context: Context, flags: Flags, words: list[str]) -> None:
    network, container = words
    ipam = {
        "IPv4Address": flags.text("ip"),
        "IPv6Address": flags.text("ip6"),
        "LinkLocalIPs": flags.items("link-local-ip"),
    }
    endpoint = {
        "IPAMConfig": {name: value for name, value in ipam.items() if value},
        "Links": flags.items("link"),
        "Aliases": flags.items("alias"),
        "DriverOpts": flags.mapping("driver-opt"),
        "GwPriority": flags.number("gw-priority"),
    }
    context.client.post(
        network_path(network, "/connect"), body={"Container": container, "EndpointConfig": endpoint}
    )


def run_network_disconnect(context: Context, flags: Flags, words: list[str]) -> None:
    network, container = words
    context.client.post(
        network_path(network, "/disconnect"),
        body={"Container": container, "Force": flags.on("force")},
    )


CONNECT = Command(
    run_network_connect,
    "[OPTIONS] NETWORK CONTAINER",
    flags=(
        Flag("--alias strings", "Add network-scoped alias for the container"),
        Flag("--driver-opt strings", "Options for the network's driver"),
        Flag("--gw-priority int", "The highest priority provides the default gateway"),
        Flag("--ip string", 'IPv4 address (e.g., "172.30.100.104")'),
        Flag("--ip6 string", 'IPv6 address (e.g., "2001:db8::33")'),
        Flag("--link list", "Add link to another container"),
        Flag("--link-local-ip strings", "Add a link-local address for the container"),
    ),
)
DISCONNECT = Command(
    run_network_disconnect,
    "[OPTIONS] NETWORK CONTAINER",
    flags=(Flag("-f, --force", "Disconnect even a stopped or broken container"),),
)
