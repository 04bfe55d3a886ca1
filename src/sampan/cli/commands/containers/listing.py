"""`ps`: the list of containers. It is benchmarked, so it imports very little."""

from __future__ import annotations

from sampan.cli.command import Command
from sampan.cli.context import Context
from sampan.cli.human import (
    format_age,
    format_labels,
    format_local_time,
    format_size,
    make_label_getter,
    make_label_heading,
    shorten,
    shorten_id,
)
from sampan.cli.output import Listing
from sampan.client.api import encode_filters
from sampan.lib.jsontext import encode
from sampan.lib.text.flags import Flag, Flags

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

    Item = dict[str, Any]


TYPE_NAME = "*formatter.ContainerContext"
COMMAND_WIDTH = 20
MOUNT_WIDTH = 15
DEFAULT_COLUMNS = ("ID", "Image", "Command", "RunningFor", "Status", "Ports", "Names")


def _format_names(item: Item, *, no_trunc: bool) -> str:
    """Return a container's first name that is not a link alias, without the leading slash.

    With `no_trunc`, or if there is no such name, all names are joined with commas.
    """
    names = [str(name).removeprefix("/") for name in item.get("Names") or ()]
    if not no_trunc:
        names = [name for name in names if "/" not in name][:1] or names
    return ",".join(names)


def _format_image(item: Item, *, no_trunc: bool) -> str:
    """Format a container's image for `ps`, shortened unless `no_trunc`.

    An empty image gives `<no image>`, and an ID is shortened. A name loses its digest and the
    `docker.io/` and `library/` prefixes.
    """
    image = str(item.get("Image") or "")
    if not image:
        return "<no image>"
    if no_trunc:
        return image
    short = shorten_id(str(item.get("ImageID") or ""))
    if short and short == shorten_id(image):
        return short
    return image.partition("@")[0].removeprefix("docker.io/").removeprefix("library/")


def format_command(item: Item, *, no_trunc: bool) -> str:
    """Return the container's command in quotes, cut to COMMAND_WIDTH unless `no_trunc`."""
    command = str(item.get("Command") or "")
    return encode(command if no_trunc else shorten(command, COMMAND_WIDTH))


def _format_size(item: Item) -> str:
    """Format a container's writable size, followed by its virtual size if known."""
    text = format_size(item.get("SizeRw") or 0)
    virtual_size = item.get("SizeRootFs") or 0
    return f"{text} (virtual {format_size(virtual_size)})" if virtual_size else text


def _get_health_status(item: Item) -> str:
    """Return the health status; before API 1.52 only the text of `Status` has it."""
    if status := (item.get("Health") or {}).get("Status"):
        return str(status)
    text = str(item.get("Status") or "")
    statuses = ("unhealthy", "healthy", "starting")
    return next((status for status in statuses if text.endswith(f"{status})")), "")


def format_mounts(item: Item, *, no_trunc: bool) -> str:
    """Join volume names and bind sources with commas, each shortened unless `no_trunc`."""
    names = [
        str(mount.get("Name") or mount.get("Source") or "") for mount in item.get("Mounts") or ()
    ]
    return ",".join(name if no_trunc else shorten(name, MOUNT_WIDTH) for name in names)


def count_local_volumes(item: Item) -> str:
    return str(sum(1 for mount in item.get("Mounts") or () if mount.get("Driver") == "local"))


def format_networks(item: Item) -> str:
    """Join the sorted names of the container's networks with commas."""
    settings = item.get("NetworkSettings") or {}
    return ",".join(sorted(settings.get("Networks") or {}))


def format_ports(ports: list[Item]) -> str:
    """Format ports, merging consecutive ports into ranges: "0.0.0.0:80-81->80-81/tcp, 9000/udp".

    A range requires equal host and container ports. Other mappings are listed individually.
    """
    ranges: dict[tuple[str, str], list[int]] = {}
    formatted: list[str] = []
    mapped: list[str] = []

    def sort_key(port: Item) -> tuple[Any, ...]:
        return (
            port.get("PrivatePort", 0),
            port.get("IP", ""),
            port.get("PublicPort", 0),
            port.get("Type", ""),
        )

    for port in sorted(ports, key=sort_key):
        private_port = port.get("PrivatePort", 0)
        public_port = port.get("PublicPort", 0)
        address = port.get("IP", "")
        protocol = port.get("Type", "")
        if address and public_port != private_port:
            mapped.append(f"{_format_host(address)}:{public_port}->{private_port}/{protocol}")
            continue
        port_range = ranges.get((address, protocol))
        if port_range is not None and private_port == port_range[1] + 1:
            port_range[1] = private_port
            continue
        if port_range is not None:
            formatted.append(_format_range(address, protocol, port_range))
        ranges[address, protocol] = [private_port, private_port]
    formatted += [
        _format_range(address, protocol, port_range)
        for (address, protocol), port_range in ranges.items()
    ]
    return ", ".join(formatted + mapped)


def _get_platform(item: Item, *, as_json: bool) -> object:
    """Return a container's platform: the raw object if `as_json`, else "os/arch[/variant]".

    Returns None if it is unknown.
    """
    platform = (item.get("ImageManifestDescriptor") or {}).get("platform")
    if as_json or not platform:
        return platform
    return "/".join(filter(None, map(platform.get, ("os", "architecture", "variant"))))


def _format_host(address: str) -> str:
    """Put an IPv6 address in brackets; return any other unchanged."""
    return f"[{address}]" if ":" in address else address


def format_binding(binding: Item) -> str:
    """Format the host's address and port of a published port."""
    return f"{_format_host(binding.get('HostIp') or '')}:{binding['HostPort']}"


def _format_range(address: str, protocol: str, port_range: list[int]) -> str:
    """Format a range of ports, given as (first, last), as `ps` shows it."""
    first, last = port_range
    text = str(first) if first == last else f"{first}-{last}"
    return f"{_format_host(address)}:{text}->{text}/{protocol}" if address else f"{text}/{protocol}"


def make_listing(*, no_trunc: bool, with_size: bool = False, as_json: bool = False) -> Listing:
    """Return the container listing. `no_trunc` disables truncation of IDs, commands and mounts."""
    columns: dict[str, Any] = {
        "ID": ("CONTAINER ID", lambda item: item["Id"] if no_trunc else shorten_id(item["Id"])),
        "Names": ("NAMES", lambda item: _format_names(item, no_trunc=no_trunc)),
        "Image": ("IMAGE", lambda item: _format_image(item, no_trunc=no_trunc)),
        "Command": ("COMMAND", lambda item: format_command(item, no_trunc=no_trunc)),
        "CreatedAt": ("CREATED AT", lambda item: format_local_time(item["Created"])),
        "RunningFor": ("CREATED", lambda item: format_age(item["Created"])),
        "Ports": ("PORTS", lambda item: format_ports(item.get("Ports") or [])),
        "State": ("STATE", lambda item: item.get("State", "")),
        "Status": ("STATUS", lambda item: item.get("Status", "")),
        "HealthStatus": ("HEALTH STATUS", _get_health_status),
        "Size": ("SIZE", _format_size),
        "Labels": ("LABELS", lambda item: format_labels(item.get("Labels"))),
        "Label": (make_label_heading, lambda item: make_label_getter(item.get("Labels"))),
        "Mounts": ("MOUNTS", lambda item: format_mounts(item, no_trunc=no_trunc)),
        "LocalVolumes": ("LOCAL VOLUMES", count_local_volumes),
        "Networks": ("NETWORKS", format_networks),
        "Platform": ("PLATFORM", lambda item: _get_platform(item, as_json=as_json)),
    }
    return Listing(TYPE_NAME, columns, (*DEFAULT_COLUMNS, "Size") if with_size else DEFAULT_COLUMNS)


def run_ps(context: Context, flags: Flags, _arguments: list[str]) -> None:
    """List containers; the default format is the client config's `psFormat`.

    --quiet overrides --format. Sizes are requested for --size, or if the template uses them.
    """
    format_text = flags.get_text("format")
    quiet = flags.get_bool("quiet")
    with_size = flags.get_bool("size")
    if not format_text and not quiet:
        format_text = context.config.get_string("psFormat")
    query: list[tuple[str, str]] = []
    if flags.get_bool("all"):
        query.append(("all", "1"))
    query += encode_filters(flags.get_filters())
    limit = 1 if flags.get_bool("latest") and not flags.is_set("last") else flags.get_int("last")
    if limit > 0:
        query.append(("limit", str(limit)))
    if with_size or ".Size" in format_text or "{{json.}}" in format_text.replace(" ", ""):
        query.append(("size", "1"))
    items = context.client.get("/containers/json", query)
    if quiet:
        format_text = "{{.ID}}"
    elif with_size and format_text.startswith("table "):
        format_text += "\t{{.Size}}"
    listing = make_listing(
        no_trunc=flags.get_bool("no-trunc"), with_size=with_size, as_json="json" in format_text
    )
    context.out(listing.render(items, format_text, strict=not quiet))


LS = Command(
    run_ps,
    "[OPTIONS]",
    flags=(
        Flag("-a, --all", "Show all containers (default shows just running)"),
        Flag("-f, --filter filter", "Filter output based on conditions provided"),
        Flag("--format string", "Format output: table, json, or a Go template"),
        Flag("-n, --last int", "Show n last created containers (in any state)", default=-1),
        Flag("-l, --latest", "Show the latest created container (in any state)"),
        Flag("--no-trunc", "Don't truncate output"),
        Flag("-q, --quiet", "Only display container IDs"),
        Flag("-s, --size", "Display total file sizes"),
    ),
)
