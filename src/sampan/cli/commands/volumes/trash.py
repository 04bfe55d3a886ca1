"""`undo` and `trash ls | restore | empty`."""

from sampan.cli.command import Command, Exit
from sampan.cli.context import Context
from sampan.cli.human import format_age, format_date, parse_seconds
from sampan.cli.output import LIST_FORMAT
from sampan.cli.screen.fitted_tables import FittedListing
from sampan.cli.type_hints import Any
from sampan.errors import SampanError
from sampan.lib.text.flags import Flag, Flags
from sampan.lib.units import format_human_size
from sampan.wire.extensions.features import TRASH_REPLACE


def call_trash_api(context: Context, path: str, query: list[tuple[str, str]] | None = None) -> Any:
    """Call a trash route, print its warnings, and return the response.

    Sends GET if `query` is None, otherwise POST. Raises Exit if the engine has no trash.
    """
    try:
        response = context.client.get(path) if query is None else context.client.post(path, query)
    except SampanError as error:
        if error.message.endswith("page not found"):
            raise Exit(1, "this engine has no trash: it is Docker, or an older Sampan") from error
        raise
    for warning in response["Warnings"]:
        context.err(f"WARNING: {warning}\n")
    return response


def _print_restored(context: Context, report: dict[str, Any]) -> None:
    """Print each restored object, then hints on stderr to start containers and reschedule jobs."""
    for item in report["Items"]:
        context.out(f"Restored {item['Type']} {item['Name']}\n")
    names = [item["Name"] for item in report["Items"] if item["Type"] == "container"]
    if stopped := [name for name in names if name not in report.get("Running", ())]:
        context.err(
            f"Containers are restored stopped. To start them: sampan start {' '.join(stopped)}\n"
        )
    for project in report.get("Projects", ()):
        context.err(
            f"The trash keeps no jobs: to schedule those of project {project} again, "
            "run `sampan compose up -d` instead\n"
        )


def run_undo(context: Context, _flags: Flags, _arguments: list[str]) -> None:
    """Restore what the last removal moved to the trash, and print each object."""
    _print_restored(context, call_trash_api(context, "/trash/undo", []))


def run_trash_restore(context: Context, flags: Flags, names: list[str]) -> None:
    """Restore the named objects and print them; --replace needs an engine that supports it."""
    if flags.get_bool("replace"):
        context.client.require(TRASH_REPLACE, "trash restore --replace")
    query = [*(("name", name) for name in names), ("as", flags.get_text("as"))]
    query.append(("replace", "1" if flags.get_bool("replace") else "0"))
    _print_restored(context, call_trash_api(context, "/trash/restore", query))


def run_trash_ls(context: Context, flags: Flags, _arguments: list[str]) -> None:
    """List the objects in the trash; --quiet prints short IDs. Raises Exit if there is no trash."""
    columns: dict[str, Any] = {
        "ID": ("ID", lambda item: item["Id"][:12]),
        "Type": ("TYPE", lambda item: item["Type"]),
        "Name": ("NAME", lambda item: item["Name"]),
        "Removed": ("REMOVED", lambda item: format_age(parse_seconds(item["Removed"]))),
        "RemovedAt": ("REMOVED", lambda item: format_date(parse_seconds(item["Removed"]))),
        "Size": ("SIZE", lambda item: format_human_size(item["Size"], digits=3)),
    }
    format_text = "{{.ID}}" if flags.get_bool("quiet") else flags.get_text("format")
    listing = FittedListing(
        "*formatter.trashContext", columns, ("ID", "Type", "Name", "RemovedAt", "Size")
    )
    context.out(listing.render(call_trash_api(context, "/trash")["Items"], format_text))


def run_trash_empty(context: Context, flags: Flags, names: list[str]) -> None:
    """Permanently delete the named objects, by default all, and print the reclaimed space.

    Prompts unless --force is set.
    """
    description = ", ".join(names) or "everything in the trash"
    if flags.get_bool("force") or context.confirm(
        f"WARNING! This will permanently delete {description}."
    ):
        report = call_trash_api(context, "/trash/empty", [("name", name) for name in names])
        size = sum(entry["Size"] for entry in report["Items"]) + report.get("LogSize", 0)
        context.out(f"Total reclaimed space: {format_human_size(size)}\n")


UNDO = Command(run_undo, "")
LS = Command(
    run_trash_ls,
    "[OPTIONS]",
    flags=(
        LIST_FORMAT,
        Flag("-q, --quiet", "Only display IDs"),
    ),
)
RESTORE = Command(
    run_trash_restore,
    "[OPTIONS] NAME|ID [NAME|ID...]",
    flags=(
        Flag("--as string", "Restore under this name"),
        Flag("--replace", "Move containers and volumes of the same names aside"),
    ),
)
EMPTY = Command(
    run_trash_empty,
    "[OPTIONS] [NAME|ID...]",
    flags=(Flag("-f, --force", "Do not prompt for confirmation"),),
)
