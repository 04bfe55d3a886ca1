"""`context ls`."""

from sampan.cli.command import Command
from sampan.cli.commands.contexts.subcommands import DEFAULT_DESCRIPTION
from sampan.cli.config import DEFAULT_CONTEXT
from sampan.cli.context import Context
from sampan.cli.contexts import list_contexts, read_context
from sampan.cli.human import make_natural_key, shorten
from sampan.cli.output import Listing
from sampan.cli.type_hints import Any
from sampan.errors import SampanError
from sampan.lib.text.flags import Flag, Flags

ERROR_WIDTH = 45


def _list_rows(context: Context) -> list[dict[str, Any]]:
    """Return a row for each context, and one with an error if the current one is missing.

    "default" is included, and the rows are in natural order of their names.
    """
    rows = [(DEFAULT_CONTEXT, DEFAULT_DESCRIPTION, context.default_address, "")]
    rows += [
        (stored.name, stored.description, stored.host, "")
        for stored in list_contexts(context.directory)
    ]
    current = context.context_name
    if current not in {name for name, *_ in rows}:
        try:
            read_context(context.directory, current)
        except SampanError as error:
            rows.append((current, "", "", error.message))
    names = ("Name", "Description", "DockerEndpoint", "Error")
    named_rows = [dict(zip(names, row, strict=True), Current=row[0] == current) for row in rows]
    return sorted(named_rows, key=lambda row: make_natural_key(row["Name"]))


def _mark_current(row: dict[str, Any]) -> str:
    """Return a context's name, followed by " *" if it is the current context."""
    return f"{row['Name']} *" if row["Current"] else str(row["Name"])


def _shorten_error(row: dict[str, Any]) -> str:
    return shorten(row["Error"], ERROR_WIDTH)


def run_context_ls(context: Context, flags: Flags, _arguments: list[str]) -> None:
    """List the contexts; --quiet prints only their names.

    The default table marks the current context with `*` and shortens errors.
    """
    rows = _list_rows(context)
    format_text = flags.get_text("format")
    if flags.get_bool("quiet"):
        context.out("".join(f"{row['Name']}\n" for row in rows))
        return
    columns: dict[str, Any] = {
        "Name": ("NAME", lambda row: row["Name"]),
        "Description": ("DESCRIPTION", lambda row: row["Description"]),
        "DockerEndpoint": ("DOCKER ENDPOINT", lambda row: row["DockerEndpoint"]),
        "Current": ("CURRENT", lambda row: row["Current"]),
        "Error": ("ERROR", lambda row: row["Error"]),
    }
    # only the table marks the current context and truncates errors
    if format_text in {"", "table"}:
        columns |= {"Name": ("NAME", _mark_current), "Error": ("ERROR", _shorten_error)}
    fields = ("Name", "Description", "DockerEndpoint", "Error")
    context.out(
        Listing("*formatter.clientContextContext", columns, fields).render(rows, format_text)
    )


LS = Command(
    run_context_ls,
    "[OPTIONS]",
    flags=(
        Flag("--format string", "Format output: table, json, or a Go template"),
        Flag("-q, --quiet", "Only show context names"),
    ),
)
