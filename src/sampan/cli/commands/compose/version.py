"""`version`: the version of Docker Compose that this program behaves like."""

import sys

from sampan.cli.commands.compose.context import ComposeContext
from sampan.cli.commands.compose.main import ComposeSubcommand
from sampan.compose.model.labels import COMPOSE_VERSION
from sampan.lib.jsontext import encode
from sampan.lib.release import RELEASE
from sampan.lib.text.flags import Flag, Flags


def run_compose_version(context: ComposeContext, flags: Flags, _args: list[str]) -> None:
    """Print the emulated Compose version: the bare number with --short, as JSON, or as a line.

    The default format adds a line with Sampan's release on a terminal.
    """
    if flags.get_bool("short"):
        context.println(COMPOSE_VERSION)
    elif flags.get_text("format") == "json":
        context.println(encode({"version": f"v{COMPOSE_VERSION}"}))
    else:
        context.println(f"Docker Compose version v{COMPOSE_VERSION}")
        if sys.stdout.isatty():  # scripts parse the line above, and some take the last word
            context.println(f"(Sampan {RELEASE}, compatible with that version)")


VERSION = ComposeSubcommand(
    run_compose_version,
    "[OPTIONS]",
    flags=(
        Flag("-f, --format string", "Format the output: pretty or json", default="pretty"),
        Flag("--short", "Shows only Compose's version number"),
    ),
)
