"""`history`: the last releases of a project, and the changes that failed."""

from __future__ import annotations

import textwrap
from collections.abc import Iterator

from sampan.cli.commands.compose.context import ComposeContext
from sampan.cli.commands.compose.display import StepDisplay
from sampan.cli.commands.compose.main import ComposeSubcommand
from sampan.cli.commands.compose.releases.identity import identify_project
from sampan.cli.human import format_date
from sampan.cli.output import Columns
from sampan.cli.screen.fitted_tables import FittedListing
from sampan.compose.api import Json
from sampan.compose.apply.changes import ProjectChanges
from sampan.lib.jsontext import encode
from sampan.lib.text.flags import Flag, Flags

TYPE_CHECKING = False
if TYPE_CHECKING:
    from sampan.wire.projects.records import ReleaseViewJson


def _format_state(row: Json) -> str:
    if not row["IsActive"]:
        return str(row["State"])
    return "modified" if row.get("Modified") else "active"


_COLUMNS: Columns = {
    "Number": ("CHANGE", lambda row: str(row["Number"])),
    "CreatedAt": ("CREATED", lambda row: format_date(row["Time"])),
    "Command": ("COMMAND", lambda row: row["Command"]),
    "Services": ("SERVICES", lambda row: row["Services"]),
    "PreviousImages": ("PREVIOUS IMAGES", lambda row: row["Images"]),
    "State": ("STATE", _format_state),
    "Owner": ("OWNER", lambda row: row["Owner"]),
    "Changed": ("CHANGED", lambda row: row["Text"]),
}


def _format_failure(reason: str, differences: str = "") -> str:
    """Return `FAILED (reason) differences`, with the reason shortened to 120 characters."""
    return f"FAILED ({textwrap.shorten(reason, 120, placeholder=' ...')}) {differences}"


def _list_rows(release: ReleaseViewJson, names: list[str]) -> Iterator[Json]:
    """Yield one row for a release's changed services, and one row per failed service.

    `names`, if any, limits the services. A row is the release plus `Services`, `Images` and `Text`.
    """
    changed = {
        name: text for name, text in release["Changed"].items() if not names or name in names
    }
    if changed or not (names or release["Failures"]):
        images = [image for name, image in release["PreviousImages"].items() if name in changed]
        text = "; ".join(f"{name}: {difference}" for name, difference in changed.items())
        if len(set(changed.values())) == 1:
            text = next(iter(changed.values()))
        if release["Error"] and not release["Failures"]:
            text = _format_failure(release["Error"], text)
        yield {
            **release,
            "Services": ", ".join(changed),
            "Images": ", ".join(dict.fromkeys(images)),
            "Text": text,
        }
    for name, failure in release["Failures"].items():
        if not names or name in names:
            yield {**release, "Services": name, "Images": "", "Text": _format_failure(*failure)}


def run_compose_history(context: ComposeContext, flags: Flags, names: list[str]) -> None:
    """Print the project's releases and failed changes, newest first, limited to `names`.

    `--format json` prints one whole release per line. An older engine's history is converted.
    """
    project, _ = identify_project(context)
    changes = ProjectChanges(context.api, project, StepDisplay(), context.warn)
    if changes.refresh_head():
        releases = changes.list_releases()
    else:
        from sampan.compose.fallback.history import convert_change

        releases = list(map(convert_change, context.api.list_changes(project)))
    print_history(context, releases, flags.get_text("format"), names)


def print_history(
    context: ComposeContext, releases: list[ReleaseViewJson], output_format: str, names: list[str]
) -> None:
    """Print the releases, newest first, and warn about services that were modified since."""
    if output_format == "json":
        for release in reversed(releases):
            if any(_list_rows(release, names)):
                context.println(encode(release))
        return
    rows = [row for release in reversed(releases) for row in _list_rows(release, names)]
    listing = FittedListing("*formatter.changeContext", _COLUMNS, tuple(_COLUMNS))
    for release in releases:
        if modified := release.get("Modified"):
            context.warn(f"changed outside a recorded change: {', '.join(modified)}")
    context.cli.out(listing.render(rows, output_format))


HISTORY_FORMAT_FLAG = Flag(
    "--format string", "Format the output: table, json or a Go template", default="table"
)
HISTORY = ComposeSubcommand(run_compose_history, "[SERVICE...]", flags=(HISTORY_FORMAT_FLAG,))
