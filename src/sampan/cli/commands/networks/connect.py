"""`network connect` and `network disconnect`."""

from sampan.cli.command import Command, Exit
from sampan.cli.commands.networks.listing import network_path
from sampan.cli.context import Context
from sampan.cli.runflags.addresses import parse_address, parse_optional_address
from sampan.cli.runflags.checks import parse_link
from sampan.lib.text.flags import Flag, Flags


def _read_driver_options(flags: Flags) -> dict[str, str]:
    """Parse the `--driver-opt` pairs, stripping white space. Raises Exit for an invalid pair."""
    options = {}
    for option in flags.get_list("driver-opt"):
        key, equals, value = option.partition("=")
        if not (equals and key.strip()):
            raise Exit(1, "invalid key/value pair format in driver options")
        options[key.strip()] = value.strip()
    return options


def run_network_connect(context: Context, flags: Flags, args: list[str]) -> None:
    """Connect a container to a network with the endpoint settings of the flags; print nothing.

    Raises Exit for an invalid --driver-opt.
    """
    network, container = args
    ipam = {
        "IPv4Address": flags.get_text("ip"),
        "IPv6Address": flags.get_text("ip6"),
        "LinkLocalIPs": flags.get_list("link-local-ip"),
    }
    endpoint = {
        "IPAMConfig": {name: value for name, value in ipam.items() if value},
        "Links": flags.get_list("link"),
        "Aliases": flags.get_list("alias"),
        "DriverOpts": _read_driver_options(flags),
        "GwPriority": flags.get_int("gw-priority"),
    }
    context.client.post(
        network_path(network, "/connect"), body={"Container": container, "EndpointConfig": endpoint}
    )


def run_network_disconnect(context: Context, flags: Flags, args: list[str]) -> None:
    """Disconnect a container from a network, passing --force on; print nothing."""
    network, container = args
    context.client.post(
        network_path(network, "/disconnect"),
        body={"Container": container, "Force": flags.get_bool("force")},
    )


CONNECT = Command(
    run_network_connect,
    "[OPTIONS] NETWORK CONTAINER",
    flags=(
        Flag("--alias strings", "Add network-scoped alias for the container"),
        Flag("--driver-opt strings", "Options for the network's driver"),
        Flag("--gw-priority int", "The highest priority provides the default gateway"),
        Flag("--ip string", 'IPv4 address (e.g., "172.30.100.104")', check=parse_optional_address),
        Flag("--ip6 string", 'IPv6 address (e.g., "2001:db8::33")', check=parse_optional_address),
        Flag("--link list", "Add link to another container", check=parse_link),
        Flag(
            "--link-local-ip strings",
            "Add a link-local address for the container",
            check=parse_address,
        ),
    ),
)
DISCONNECT = Command(
    run_network_disconnect,
    "[OPTIONS] NETWORK CONTAINER",
    flags=(Flag("-f, --force", "Disconnect even a stopped or broken container"),),
)
