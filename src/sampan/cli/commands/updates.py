"""`sampan updates` and its subcommands `hook` and `rollback`."""

from sampan.cli.command import Command, Exit
from sampan.cli.context import Context
from sampan.cli.output import LIST_FORMAT, Columns, render_document
from sampan.cli.screen.fitted_tables import FittedListing
from sampan.lib.text.flags import Flag, Flags
from sampan.wire.extensions.features import AUTO_UPDATES, DATA_ROLLBACK

_COLUMNS: Columns = {
    "Name": ("CONTAINER", lambda row: row["Name"]),
    "Image": ("IMAGE", lambda row: row["Image"]),
    "Rule": ("RULE", lambda row: row["Rule"]),
    "Next": ("NEXT", lambda row: row["Next"]),
    "Status": ("STATUS", lambda row: " ".join(row["Status"].split())),
}


def run_updates(context: Context, flags: Flags, _arguments: list[str]) -> None:
    """List the containers with automatic updates. Raises EngineTooOld if unsupported."""
    context.client.require(AUTO_UPDATES, "updates")
    listing = FittedListing("*formatter.updateContext", _COLUMNS, tuple(_COLUMNS))
    format_text = "{{.Name}}" if flags.get_bool("quiet") else flags.get_text("format")
    context.out(listing.render(context.client.get("/sampan/updates"), format_text))


def run_hook(context: Context, flags: Flags, _arguments: list[str]) -> None:
    """Enable the update webhook and print its address and secret, or remove it with --remove.

    Raises Exit if --listen and --remove are combined, and EngineTooOld if the engine has no
    automatic updates.
    """
    if flags.get_bool("remove") and flags.is_set("listen"):
        raise Exit(1, "conflicting options: --listen and --remove")
    context.client.require(AUTO_UPDATES, "updates hook")
    if flags.get_bool("remove"):
        context.client.delete("/sampan/updates/hook")
        return
    hook = context.client.post("/sampan/updates/hook", [("listen", flags.get_text("listen"))])
    text = flags.get_text("format") or "Address: {{.Address}}\nSecret:  {{.Secret}}"
    context.out(render_document(hook, "{{json .}}" if text == "json" else text) + "\n")


def run_rollback(context: Context, flags: Flags, names: list[str]) -> None:
    """Undo a container's last update, with --with-data also its data, and print the result.

    Raises EngineTooOld if the engine does not support that.
    """
    context.client.require(DATA_ROLLBACK, "updates rollback")
    query = [("container", names[0]), ("with-data", str(int(flags.get_bool("with-data"))))]
    image = context.client.post("/sampan/updates/rollback", query)["Image"]
    data = "the data from before the update" if flags.get_bool("with-data") else "the current data"
    context.println(f"{names[0]} runs the previous {image} again, with {data}")


ROLLBACK = Command(
    run_rollback,
    "[OPTIONS] CONTAINER",
    flags=(Flag("--with-data", "Also restore its data from the update's snapshot"),),
)
UPDATES = Command(
    run_updates,
    "[OPTIONS]",
    flags=(LIST_FORMAT, Flag("-q, --quiet", "Only display names")),
)
HOOK = Command(
    run_hook,
    "[OPTIONS]",
    flags=(
        Flag("--format string", "Format output: json, or a Go template"),
        Flag("--listen string", "Listen on HOST:PORT (initially 127.0.0.1:2378)"),
        Flag("--remove", "Stop listening, and delete the secret"),
    ),
)
