"""`volume ls`."""

from sampan.cli.command import Command
from sampan.cli.context import Context
from sampan.cli.human import format_labels, make_label_getter, make_label_heading, make_natural_key
from sampan.cli.output import Listing
from sampan.cli.type_hints import Any
from sampan.client.api import encode_filters
from sampan.lib.text.flags import Flag, Flags
from sampan.lib.units import format_human_size

TYPE_NAME = "*formatter.volumeContext"


def _format_links(item: dict[str, Any]) -> str:
    """Return the number of containers that use the volume, or "N/A"."""
    usage = item.get("UsageData")
    return str(usage["RefCount"]) if usage else "N/A"


def _format_size(item: dict[str, Any]) -> str:
    """Format the volume's size, or return "N/A" without usage data."""
    usage = item.get("UsageData")
    return format_human_size(usage["Size"]) if usage else "N/A"


def make_listing(fields: tuple[str, ...] = ("Driver", "Name")) -> Listing:
    """Define the table of volumes; `fields` are the columns shown by default."""
    columns: dict[str, Any] = {
        "Name": ("VOLUME NAME", lambda item: item["Name"]),
        "Driver": ("DRIVER", lambda item: item["Driver"]),
        "Scope": ("SCOPE", lambda item: item.get("Scope", "")),
        "Mountpoint": ("MOUNTPOINT", lambda item: item.get("Mountpoint", "")),
        "Labels": ("LABELS", lambda item: format_labels(item.get("Labels"))),
        "Label": (make_label_heading, lambda item: make_label_getter(item.get("Labels"))),
        "Links": ("LINKS", _format_links),
        "Size": ("SIZE", _format_size),
        "Availability": ("AVAILABILITY", lambda _item: "N/A"),
        "Group": ("GROUP", lambda _item: "N/A"),
        "Status": ("STATUS", lambda _item: "N/A"),
    }
    return Listing(TYPE_NAME, columns, fields)


def run_volume_ls(context: Context, flags: Flags, _arguments: list[str]) -> None:
    """List volumes in natural order of name; the default format is `volumesFormat`."""
    query = encode_filters(flags.get_filters())
    volumes = context.client.get("/volumes", query).get("Volumes") or []
    volumes.sort(key=lambda volume: make_natural_key(volume["Name"]))
    make_listing().print_items(context, flags, volumes, "volumesFormat")


LS = Command(
    run_volume_ls,
    "[OPTIONS]",
    flags=(
        Flag("-f, --filter filter", 'Provide filter values (e.g. "dangling=true")'),
        Flag("--format string", "Format output: table, json, or a Go template"),
        Flag("-q, --quiet", "Only display volume names"),
    ),
)
