"""`buildx ls` and `buildx inspect`: builders and their one node, as buildx shows them."""

from sampan.cli.command import Command
from sampan.cli.commands.buildx.common import COMMON_FLAGS, TIMEOUT_FLAG
from sampan.cli.commands.buildx.instances import DEFAULT_BUILDER, DEFAULT_DRIVER, Builders
from sampan.cli.context import Context
from sampan.cli.output import Listing
from sampan.cli.type_hints import Any
from sampan.lib.jsontext import encode
from sampan.lib.text.flags import Flag, Flags
from sampan.wire.versions import BUILDKIT_VERSION

Builder = dict[str, Any]
Row = dict[str, str]


HEADINGS = {
    "Name": "NAME/NODE",
    "DriverEndpoint": "DRIVER/ENDPOINT",
    "Status": "STATUS",
    "Buildkit": "BUILDKIT",
    "Platforms": "PLATFORMS",
    "LastActivity": "LAST ACTIVITY",
}
TABLE_COLUMNS = tuple(HEADINGS)[:-1]
ZERO_TIME = "0001-01-01T00:00:00Z"  # Go's zero time: the engine does not track last activity
JSON_FORMATS = frozenset({"json", "{{json.}}"})


def _describe_builder(context: Context, builders: Builders, name: str, driver: str) -> Builder:
    """Return a builder as buildx describes it; its only node is the engine.

    Requests the engine's version for its platform.
    """
    engine = context.client.get("/version")
    node = {
        "Endpoint": context.context_name,
        "Name": name if driver == DEFAULT_DRIVER else f"{name}0",
        "Platforms": [f"{engine.get('Os', '')}/{engine.get('Arch', '')}"],
        "Status": "running",
        "Version": BUILDKIT_VERSION,
    }
    return {
        "Current": name == builders.current,
        "Driver": driver,
        "Dynamic": False,
        "LastActivity": ZERO_TIME,
        "Name": name,
        "Nodes": [node],
    }


def _make_rows(builder: Builder, *, is_table: bool) -> list[Row]:
    """Return the rows of a builder and its node; `is_table` adds the table's star and indent."""
    node = builder["Nodes"][0]
    marker, indent = ("*" if builder["Current"] else "", " \\_ ") if is_table else ("", "")
    builder_row = {"Name": builder["Name"] + marker, "DriverEndpoint": builder["Driver"]}
    node_row = {
        "Name": indent + node["Name"],
        "DriverEndpoint": indent + node["Endpoint"],
        "Status": node["Status"],
        "Buildkit": node["Version"],
        "Platforms": ", ".join(node["Platforms"]),
    }
    return [dict.fromkeys(HEADINGS, "") | builder_row, dict.fromkeys(HEADINGS, "") | node_row]


def run_buildx_ls(context: Context, flags: Flags, _arguments: list[str]) -> None:
    """List the builders, the default one last, each followed by its node.

    The JSON format prints one object per builder.
    """
    builders = Builders(context)
    drivers = builders.list_all()
    names = [*(name for name in drivers if name != DEFAULT_BUILDER), DEFAULT_BUILDER]
    descriptions = [_describe_builder(context, builders, name, drivers[name]) for name in names]
    format_text = flags.get_text("format").strip()
    if format_text.replace(" ", "") in JSON_FORMATS:
        context.out("".join(encode(builder) + "\n" for builder in descriptions))
        return
    is_table = format_text in {"", "table"} or format_text.startswith("table ")
    rows = [row for builder in descriptions for row in _make_rows(builder, is_table=is_table)]
    columns: dict[str, Any] = {
        name: (heading, lambda row, name=name: row[name]) for name, heading in HEADINGS.items()
    }
    context.out(Listing("*commands.lsContext", columns, TABLE_COLUMNS).render(rows, format_text))


def run_buildx_inspect(context: Context, flags: Flags, names: list[str]) -> None:
    """Print a builder, by default the selected one, and its node. Raises NotFound."""
    builders = Builders(context)
    name = names[0] if names else flags.get_text("builder") or builders.current
    builders.check_exists(name)
    builder = _describe_builder(context, builders, name, builders.list_all()[name])
    node = builder["Nodes"][0]
    builder_fields = {"Name": name, "Driver": builder["Driver"]}
    node_fields = {
        "Name": node["Name"],
        "Endpoint": node["Endpoint"],
        "Status": node["Status"],
        "BuildKit version": node["Version"],
        "Platforms": ", ".join(node["Platforms"]),
    }
    context.out("".join(f"{key + ':':<15}{value}\n" for key, value in builder_fields.items()))
    context.out("\nNodes:\n")
    context.out("".join(f"{key + ':':<18}{value}\n" for key, value in node_fields.items()))


LS = Command(
    run_buildx_ls,
    "[OPTIONS]",
    flags=(
        *(*COMMON_FLAGS, TIMEOUT_FLAG),
        Flag("--format string", "Format output: table, json, or a Go template"),
        Flag("--no-trunc", "No effect: output is never truncated", hidden=True),
    ),
)
INSPECT = Command(
    run_buildx_inspect,
    "[OPTIONS] [NAME]",
    flags=(
        *(*COMMON_FLAGS, TIMEOUT_FLAG),
        Flag("--bootstrap", "No effect: the builder runs with the engine"),
    ),
)
