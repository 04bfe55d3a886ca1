"""`network ls` and `network rm`."""

from sampan.cli.batch import SKIPPED, for_each
from sampan.cli.command import Command
from sampan.cli.context import Context
from sampan.cli.human import (
    format_bool,
    format_labels,
    make_label_getter,
    make_label_heading,
    make_natural_key,
    shorten_id,
)
from sampan.cli.output import Listing
from sampan.cli.type_hints import Any
from sampan.client.api import encode_filters
from sampan.client.errors import EngineError
from sampan.client.exchange import quote
from sampan.lib.text.flags import Flag, Flags

TYPE_NAME = "*network.networkContext"
DEFAULT_COLUMNS = ("ID", "Name", "Driver", "Scope")


def network_path(name: str, suffix: str = "") -> str:
    """Return the API path of a network, followed by `suffix`, such as "/connect"."""
    return f"/networks/{quote(name)}{suffix}"


def format_created(timestamp: str) -> str:
    """Format an RFC 3339 time as Go prints it: "2026-11-22 01:52:49.456 +0000 UTC"."""
    text = timestamp.replace("T", " ", 1)
    return f"{text[:-1]} +0000 UTC" if text.endswith("Z") else text


def make_listing(*, no_trunc: bool) -> Listing:
    """Define the `network ls` table."""
    columns: dict[str, Any] = {
        "ID": ("NETWORK ID", lambda item: item["Id"] if no_trunc else shorten_id(item["Id"])),
        "Name": ("NAME", lambda item: item["Name"]),
        "Driver": ("DRIVER", lambda item: item["Driver"]),
        "Scope": ("SCOPE", lambda item: item["Scope"]),
        "IPv4": ("IPV4", lambda item: format_bool(item.get("EnableIPv4"))),
        "IPv6": ("IPV6", lambda item: format_bool(item.get("EnableIPv6"))),
        "Internal": ("INTERNAL", lambda item: format_bool(item.get("Internal"))),
        "Labels": ("LABELS", lambda item: format_labels(item.get("Labels"))),
        "Label": (make_label_heading, lambda item: make_label_getter(item.get("Labels"))),
        "CreatedAt": ("CREATED AT", lambda item: format_created(item["Created"])),
    }
    return Listing(TYPE_NAME, columns, DEFAULT_COLUMNS)


def run_network_ls(context: Context, flags: Flags, _arguments: list[str]) -> None:
    """List networks in natural order of name; the default format is `networksFormat`."""
    networks = context.client.get("/networks", encode_filters(flags.get_filters()))
    networks.sort(key=lambda network: make_natural_key(network["Name"]))
    make_listing(no_trunc=flags.get_bool("no-trunc")).print_items(
        context, flags, networks, "networksFormat"
    )


def run_network_rm(context: Context, flags: Flags, names: list[str]) -> int:
    """Remove networks and print each name or error; return 1 if any removal fails.

    With --force, a missing network is skipped silently.
    """

    def remove(name: str) -> object:
        try:
            return context.client.delete(network_path(name))
        except EngineError as error:
            if flags.get_bool("force") and error.status == 404:
                return SKIPPED
            raise

    return for_each(context, names, remove)


LS = Command(
    run_network_ls,
    "[OPTIONS]",
    flags=(
        Flag("-f, --filter filter", 'Provide filter values (e.g. "driver=bridge")'),
        Flag("--format string", "Format output: table, json, or a Go template"),
        Flag("--no-trunc", "Do not truncate the output"),
        Flag("-q, --quiet", "Only display network IDs"),
    ),
)
RM = Command(
    run_network_rm,
    "NETWORK [NETWORK...]",
    flags=(Flag("-f, --force", "Do not error if the network does not exist"),),
)
