"""`hub` runs a registry in this process, and its subcommands operate on the registry's files.

The hub parses its own flags.
"""

import sys

from sampan.cli.command import Command
from sampan.cli.context import Context
from sampan.cli.output import Columns
from sampan.cli.screen.fitted_tables import FittedListing
from sampan.cli.type_hints import Sequence
from sampan.lib.text.flags import Flags

_ALIASES = {"ls": "list", "rm": "remove"}  # accept the names that all other commands use


def call_hub_entry(module: str, entry: str, *args: object) -> int:
    """Import a module of the hub, call its function `entry`, and return the exit status.

    The import is by name, because the command line may not depend on the hub. If the hub's
    libraries are missing, prints an error and returns 1.
    """
    try:
        hub_module = __import__(module, fromlist=[entry])
    except ModuleNotFoundError as error:
        message = f"the hub's libraries are not installed ({error.name} is missing)"
        sys.stderr.write(f"{message}; reinstall Sampan with the [hub] extra\n")
        return 1
    return int(getattr(hub_module, entry)(*args))


def _run_command(context: Context, entry: str, args: list[str], *extra_args: object) -> int:
    """Call "module:function" of the hub, and return its exit status.

    After its help (SystemExit 0), prints the labels and examples and returns 0. Any other
    SystemExit propagates.
    """
    module, _, name = f"sampan.hub.{entry}".partition(":")
    try:
        return call_hub_entry(module, name, args, *extra_args)
    except SystemExit as exit_request:  # argparse raises SystemExit after --help
        if exit_request.code:
            raise
    from sampan.cli.commands.help.sections import format_help_sections

    context.out(
        format_help_sections(" ".join([context.command_name, *args[:1]]))
        or format_help_sections(context.command_name)
    )
    return 0


def run_hub(context: Context, _flags: Flags, args: list[str]) -> int:
    """Run the image registry server in this process.

    A first argument that is not a flag is reported as an unknown subcommand.
    """
    if args and not args[0].startswith("-"):
        from sampan.cli.usage import report_unknown_command

        return report_unknown_command("hub", args[0])
    return _run_command(context, "main:entry", args)


def _format_listing(columns: Columns, items: Sequence[object], format_text: str) -> str:
    """Format a listing as every other command prints it."""
    return FittedListing("*hub.listContext", columns, tuple(columns)).render(items, format_text)


def _make_hub_command(entry: str, usage: str, *extra_args: object) -> Command:
    """Return a subcommand that calls the hub's "module:function", appending `extra_args`.

    With `extra_args`, a first argument `ls` or `rm` becomes `list` or `remove`.
    """

    def run(context: Context, _flags: Flags, args: list[str]) -> int:
        if extra_args and args:  # only the commands that print listings have subcommands
            args = [_ALIASES.get(args[0], args[0]), *args[1:]]
        return _run_command(context, f"commands.{entry}", args, *extra_args)

    return Command(run, usage, raw=True)


_ROOT_USAGE = "--root DIR [OPTIONS]"
_NAMED_USAGE = f"{_ROOT_USAGE} [NAME]"
HUB = Command(run_hub, _ROOT_USAGE, raw=True)
AUDIT = _make_hub_command("audit:audit_entry", _NAMED_USAGE)
GC = _make_hub_command("gc:entry", _ROOT_USAGE)
LOGINS = _make_hub_command("logins:logins_entry", _ROOT_USAGE)
COPY = _make_hub_command(
    "copies:copy_entry", f"add|list|log|remove|run {_NAMED_USAGE}", _format_listing
)
RULES = _make_hub_command(
    "tag_rules:rules_entry", f"apply|immutable|list|retention {_NAMED_USAGE}", _format_listing
)
USER = _make_hub_command(
    "accounts:user_entry", f"add|list|passwd|quota|remove {_NAMED_USAGE}", _format_listing
)
ORG = _make_hub_command(
    "accounts:organisation_entry",
    f"add|list|member|quota|remove|token {_NAMED_USAGE}",
    _format_listing,
)
