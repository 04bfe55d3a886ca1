"""`history`: the build steps of an image."""

import time

from sampan.cli.command import Command
from sampan.cli.commands.images.tags import image_path
from sampan.cli.context import Context
from sampan.cli.human import format_age, format_size, shorten, shorten_id
from sampan.cli.output import Listing
from sampan.cli.references import make_platform_query
from sampan.cli.type_hints import Any
from sampan.lib.text.flags import Flag, Flags

TYPE_NAME = "*image.historyContext"
COMMAND_WIDTH = 45
DEFAULT_COLUMNS = ("ID", "CreatedSince", "CreatedBy", "Size", "Comment")


def _format_created_at(step: dict[str, Any]) -> str:
    """Return the step's local creation time in RFC 3339 format, or "N/A" if unknown."""
    if step["Created"] <= 0:
        return "N/A"
    text = time.strftime("%Y-%m-%dT%H:%M:%S%z", time.localtime(step["Created"]))
    return (
        text.removesuffix("+0000") + "Z" if text.endswith("+0000") else f"{text[:-2]}:{text[-2:]}"
    )


def _format_created_by(step: dict[str, Any], *, no_trunc: bool) -> str:
    """Return the step's command with tabs as spaces, shortened unless `no_trunc`."""
    text = str(step["CreatedBy"]).replace("\t", " ")
    return text if no_trunc else shorten(text, COMMAND_WIDTH)


def make_listing(*, no_trunc: bool, human: bool) -> Listing:
    """Define the `history` table. With `human`, it shows ages and sizes with units."""
    columns: dict[str, Any] = {
        "ID": ("IMAGE", lambda step: step["Id"] if no_trunc else shorten_id(step["Id"])),
        "CreatedAt": ("CREATED AT", _format_created_at),
        "CreatedSince": (
            "CREATED" if human else "CREATED AT",
            lambda step: (
                (format_age(step["Created"]) if step["Created"] > 0 else "N/A")
                if human
                else _format_created_at(step)
            ),
        ),
        "CreatedBy": ("CREATED BY", lambda step: _format_created_by(step, no_trunc=no_trunc)),
        "Size": ("SIZE", lambda step: format_size(step["Size"]) if human else str(step["Size"])),
        "Comment": ("COMMENT", lambda step: step["Comment"]),
    }
    return Listing(TYPE_NAME, columns, DEFAULT_COLUMNS)


def run_history(context: Context, flags: Flags, names: list[str]) -> None:
    """Print an image's build steps, optionally for one --platform; --quiet prints only IDs."""
    query = make_platform_query(flags.get_text("platform"))
    steps = context.client.get(image_path(names[0], "/history"), query)
    make_listing(no_trunc=flags.get_bool("no-trunc"), human=flags.get_bool("human")).print_items(
        context, flags, steps, ""
    )


HISTORY = Command(
    run_history,
    "[OPTIONS] IMAGE",
    flags=(
        Flag("--format string", "Format output: table, json, or a Go template"),
        Flag("-H, --human", "Print sizes and dates in human readable format", default=True),
        Flag("--no-trunc", "Don't truncate output"),
        Flag("--platform string", "Show the history of this platform"),
        Flag("-q, --quiet", "Only show image IDs"),
    ),
)
