"""`plugin ls`, for scripts that check it. An engine without managed plugins lists none."""

from sampan.cli.command import Command
from sampan.cli.context import Context
from sampan.cli.human import shorten_id
from sampan.cli.output import Listing
from sampan.cli.type_hints import Any
from sampan.client.api import encode_filters
from sampan.lib.text.flags import Flag, Flags


def run_plugin_ls(context: Context, flags: Flags, _arguments: list[str]) -> None:
    """List the engine's plugins that match --filter; --quiet prints only their IDs."""
    query = encode_filters(flags.get_filters())
    plugins = context.client.get("/plugins", query) or []
    columns: dict[str, Any] = {
        "ID": ("ID", lambda item: shorten_id(item["Id"])),
        "Name": ("NAME", lambda item: item["Name"]),
        "Description": ("DESCRIPTION", lambda item: item["Config"]["Description"]),
        "Enabled": ("ENABLED", lambda item: str(item["Enabled"]).lower()),
    }
    format_text = "{{.ID}}" if flags.get_bool("quiet") else flags.get_text("format")
    context.out(
        Listing("*plugin.pluginContext", columns, tuple(columns)).render(plugins, format_text)
    )


LS = Command(
    run_plugin_ls,
    "[OPTIONS]",
    flags=(
        Flag("-f, --filter filter", 'Provide filter values (e.g. "enabled=true")'),
        Flag("--format string", "Format output: table, json, or a Go template"),
        Flag("--no-trunc", "Don't truncate output"),
        Flag("-q, --quiet", "Only display plugin IDs"),
    ),
)
