"""`network create`."""

from sampan.cli.command import Command, Exit
from sampan.cli.context import Context
from sampan.cli.runflags.addresses import parse_address, parse_address_range
from sampan.cli.runflags.checks import parse_label
from sampan.lib.text.flags import Flag, Flags


def _contains(subnet: str, address: str) -> bool:
    """Return whether an address lies in the subnet, or a CIDR range overlaps it."""
    from ipaddress import ip_address, ip_interface, ip_network

    network = ip_network(subnet, strict=False)
    if "/" in address:
        inner = ip_interface(address).network
        return inner.version == network.version and network.overlaps(inner)
    return ip_address(address) in network


def _check_subnets(subnets: list[str]) -> None:
    """Raise ValueError for a malformed subnet, and Exit if two overlap."""
    for index, subnet in enumerate(map(parse_address_range, subnets)):
        if any(_contains(earlier, subnet) for earlier in subnets[:index]):
            raise Exit(1, "multiple overlapping subnet configuration is not supported")


def read_ipam_pools(flags: Flags) -> list[dict[str, object]]:
    """Return the subnets, each with the gateway, range and auxiliary addresses that lie in it.

    Raises Exit for a malformed value, overlapping subnets, an address that lies in no subnet, or
    two gateways or ranges in one.
    """
    subnets = flags.get_list("subnet")
    pools: dict[str, dict[str, object]] = {subnet: {"Subnet": subnet} for subnet in subnets}
    try:
        _check_subnets(subnets)
        _assign_to_pools(pools, flags.get_list("ip-range"), "IPRange", "range")
        _assign_to_pools(pools, flags.get_list("gateway"), "Gateway", "gateway")
        for name, address in flags.get_map("aux-address").items():
            subnet = _find_subnet(pools, address)
            if subnet is None:
                raise Exit(1, f"no matching subnet for aux-address {address}")
            auxiliary = pools[subnet].setdefault("AuxiliaryAddresses", {})
            assert isinstance(auxiliary, dict)
            auxiliary[name] = address
    except ValueError as error:
        raise Exit(1, f"invalid address: {error}") from error
    return list(pools.values())


def _find_subnet(pools: dict[str, dict[str, object]], address: str) -> str | None:
    """Return the first subnet among the keys of `pools` that contains the address."""
    return next((subnet for subnet in pools if _contains(subnet, address)), None)


def _assign_to_pools(
    pools: dict[str, dict[str, object]], addresses: list[str], key: str, noun: str
) -> None:
    """Store each address under `key` in the pool whose subnet contains it.

    Raises Exit, with `noun` in the message, if no subnet matches or the pool already has that key.
    """
    if addresses and not pools:
        raise Exit(1, "every ip-range or gateway must have a corresponding subnet")
    for address in addresses:
        subnet = _find_subnet(pools, address)
        if subnet is None:
            raise Exit(1, f"no matching subnet for {noun} {address}")
        if key in pools[subnet]:
            raise Exit(
                1,
                f"cannot configure multiple {noun}s ({address}, {pools[subnet][key]}) on the "
                f"same subnet ({subnet})",
            )
        pools[subnet][key] = address


def run_network_create(context: Context, flags: Flags, names: list[str]) -> None:
    """Create a network and print its ID; label and engine warnings go to stderr.

    IPv4 and IPv6 are left to the engine unless their flags are given. Raises Exit for inconsistent
    address flags.
    """
    config_from = (
        {"Network": flags.get_text("config-from")} if flags.is_set("config-from") else None
    )
    body: dict[str, object] = {
        "Driver": flags.get_text("driver"),
        "Scope": flags.get_text("scope"),
        "IPAM": {
            "Driver": flags.get_text("ipam-driver"),
            "Options": flags.get_map("ipam-opt"),
            "Config": read_ipam_pools(flags),
        },
        "Internal": flags.get_bool("internal"),
        "Attachable": flags.get_bool("attachable"),
        "Ingress": flags.get_bool("ingress"),
        "ConfigOnly": flags.get_bool("config-only"),
        "ConfigFrom": config_from,
        "Options": flags.get_map("opt"),
        "Labels": flags.get_map("label"),
        "Name": names[0],
        # Engines before API 1.44 allow a second network of the same name unless asked to check.
        "CheckDuplicate": True,
    }
    for version in ("4", "6"):
        if flags.is_set(f"ipv{version}"):
            body[f"EnableIPv{version}"] = flags.get_bool(f"ipv{version}")
    context.warn_of_labels(flags.get_map("label"), "network")
    response = context.client.post("/networks/create", body=body)
    if warning := response.get("Warning"):
        context.err(f"WARNING: {warning}\n")
    context.out(f"{response['Id']}\n")


CREATE = Command(
    run_network_create,
    "[OPTIONS] NETWORK",
    flags=(
        Flag("--attachable", "Enable manual container attachment"),
        Flag("--aux-address map", "Addresses that the driver must not hand out"),
        Flag("--config-from string", "The network from which to copy the configuration"),
        Flag("--config-only", "Create a configuration only network"),
        Flag("-d, --driver string", "Driver to manage the network", default="bridge"),
        Flag("--gateway strings", "IPv4 or IPv6 gateway for the subnet", check=parse_address),
        Flag("--ingress", "Create swarm routing-mesh network"),
        Flag("--internal", "Restrict external access to the network"),
        Flag(
            "--ip-range strings",
            "Allocate container addresses from a sub-range",
            check=parse_address_range,
        ),
        Flag("--ipam-driver string", "Driver of address management", default="default"),
        Flag("--ipam-opt map", "Options of address management"),
        Flag("--ipv4", "Enable or disable IPv4 address assignment", shown_default="true"),
        Flag("--ipv6", "Enable or disable IPv6 address assignment"),
        Flag("--label list", "Set metadata on a network", check=parse_label),
        Flag("-o, --opt map", "Set driver specific options"),
        Flag("--scope string", "Control the network's scope"),
        Flag("--subnet strings", "Subnet in CIDR format that represents a network segment"),
    ),
)
