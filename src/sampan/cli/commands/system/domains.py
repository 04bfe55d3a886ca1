"""`domains`: the names that containers are served under, with their certificates."""

from sampan.cli.command import Command
from sampan.cli.context import Context
from sampan.cli.hints import Any
from sampan.cli.output import Listing
from sampan.lib import features
from sampan.lib.text.flags import Flag, Flags


def _format_targets(item: dict[str, Any]) -> str:
    return ", ".join(f"{one['Container']}:{one['Port']}" for one in item["Targets"])


def _format_certificate(item: dict[str, Any]) -> str:
    if not item["Name"]:  # a file that belongs to no domain
        return ""
    return f"{item['Issuer']}, until {item['Expires'][:10]}" if item["Expires"] else "none yet"


def _format_files(item: dict[str, Any]) -> str:
    return ", ".join(path.rpartition("/")[2] for path in item.get("Files", ()))


_COLUMNS: dict[str, Any] = {
    "Name": ("NAME", lambda item: item["Name"]),
    "Target": ("TARGET", _format_targets),
    "Certificate": ("CERTIFICATE", _format_certificate),
    "Files": ("FILES", _format_files),
    "Error": ("ERROR", lambda item: item["Error"]),
}


def run_domains(context: Context, flags: Flags, _arguments: list[str]) -> None:
    context.client.require(features.DOMAINS, "domains")
    listing = Listing("*formatter.domainContext", _COLUMNS, tuple(_COLUMNS))
    context.out(listing.text(context.client.get("/sampan/domains"), flags.text("format")))


DOMAINS = Command(
    run_domains,
    "[OPTIONS]",
    flags=(Flag("--format string", "Format output: table, json, or a Go template"),),
)
