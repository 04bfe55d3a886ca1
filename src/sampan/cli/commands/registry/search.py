"""`search`: search the default registry for images, or another registry with `HOST/TERM`."""

from sampan.cli.command import Command
from sampan.cli.context import Context
from sampan.cli.credentials import make_auth_header
from sampan.cli.human import shorten
from sampan.cli.output import Listing
from sampan.cli.type_hints import Any
from sampan.client.api import encode_filters
from sampan.lib.jsontext import decode
from sampan.lib.text.flags import Flag, Flags

Item = dict[str, Any]


TYPE_NAME = "*formatter.SearchContext"
MAX_DESCRIPTION_WIDTH = 45


def _format_description(item: Item, *, no_trunc: bool) -> str:
    """Return the description on one line, shortened unless `no_trunc`."""
    text = " ".join(str(item.get("description", "")).split("\n")).strip()
    return text if no_trunc else shorten(text, MAX_DESCRIPTION_WIDTH)


def _format_ok_marker(item: Item, field: str) -> str:
    """Return "[OK]" if the item's field is true, else ""."""
    return "[OK]" if item.get(field) else ""


def make_listing(*, no_trunc: bool) -> Listing:
    """Define the `search` table."""
    columns: dict[str, Any] = {
        "Name": ("NAME", lambda item: item["name"]),
        "Description": ("DESCRIPTION", lambda item: _format_description(item, no_trunc=no_trunc)),
        "StarCount": ("STARS", lambda item: str(item.get("star_count", 0))),
        "IsOfficial": ("OFFICIAL", lambda item: _format_ok_marker(item, "is_official")),
        "IsAutomated": ("AUTOMATED", lambda item: _format_ok_marker(item, "is_automated")),
    }
    return Listing(TYPE_NAME, columns, ("Name", "Description", "StarCount", "IsOfficial"))


def run_search(context: Context, flags: Flags, arguments: list[str]) -> None:
    """Search through the engine with the stored login, and list the results by most stars."""
    term = arguments[0]
    query = [("term", term)]
    if flags.is_set("limit"):
        query.append(("limit", flags.get_text("limit")))
    query += encode_filters(flags.get_filters())
    headers = {"X-Registry-Auth": make_auth_header(context, term)}
    results = decode(
        context.client.call("GET", "/images/search", query=query, headers=headers).read()
    )
    results.sort(key=lambda item: -item.get("star_count", 0))
    context.out(
        make_listing(no_trunc=flags.get_bool("no-trunc")).render(results, flags.get_text("format"))
    )


SEARCH = Command(
    run_search,
    "[OPTIONS] TERM",
    flags=(
        Flag("-f, --filter filter", "Filter output based on conditions provided"),
        Flag("--format string", "Format output: table, json, or a Go template"),
        Flag("--limit int", "Max number of search results"),
        Flag("--no-trunc", "Don't truncate output"),
    ),
)
