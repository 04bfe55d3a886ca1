"""`hub` runs a registry in this process, and its subcommands operate on the registry's files.

The hub parses its own flags.
"""

import sys

from sampan.cli.command import Command
from sampan.cli.context import Context
from sampan.cli.hints import Sequence
from sampan.cli.output import Columns, Listing
from sampan.lib.text.flags import Flags

_SPELLINGS = {"ls": "list", "rm": "remove"}  # accept the names that all other commands use


def enter_hub(module: str, entry: str, *given: object) -> int:
    """Import a module of the hub, call its function `entry`, and return the exit status.

    The import is by name, because the command line may not depend on the hub. If the hub's
    libraries are missing, prints an error and returns 1.
    """
    try:
        hub_module = __import__(module, fromlist=[entry])
    except ModuleNotFoundError as error:
        missing = f"the hub's libraries are not installed ({error.name} is missing)"
        sys.stderr.write(f"{missing}; reinstall Sampan with the [hub] extra\n")
        return 1
    return int(getattr(hub_module, entry)(*given))


def _run_command(context: Context, entry: str, words: list[str], *more: object) -> int:
    """Call "module:function" of the hub, and add the examples if it has printed its help."""
    module, _, name = f"sampan.hub.{entry}".partition(":")
    try:
        return enter_hub(module, name, words, *more)
    except SystemExit as end:  # argparse raises SystemExit after --help
        if end.code:
            raise
    from sampan.cli.commands.help.lessons import format_lessons

    context.out(
        format_lessons(" ".join([context.words, *words[:1]])) or format_lessons(context.words)
    )
    return 0


def run_hub(context: Context, _flags: Flags, words: list[str]) -> int:
    """Run the image registry server in this process."""
    if words and not words[0].startswith("-"):
        from sampan.cli.usage import complain

        return complain("hub", words[0])
    return _run_command(context, "main:entry", words)


def _show(columns: Columns, items: Sequence[object], format_text: str) -> str:
    """Format a listing as every other command prints it."""
    return Listing("*hub.listContext", columns, tuple(columns)).text(items, format_text)


def _delegate(entry: str, usage: str, *more: object) -> Command:
    """Return a subcommand that calls the hub's "module:function", appending `extra_args`."""

    def run(context: Context, _flags: Flags, words: list[str]) -> int:
        if more and words:  # only the commands that print listings have subcommands
            words = [_SPELLINGS.get(words[0], words[0]), *words[1:]]
        return _run_command(context, f"commands.{entry}", words, *more)

    return Command(run, usage, raw=True)


_ROOT = "--root DIR [OPTIONS]"
_NAMED = f"{_ROOT} [NAME]"
HUB = Command(run_hub, _ROOT, raw=True)
AUDIT = _delegate("audit:audit_entry", _NAMED)
GC = _delegate("gc:entry", _ROOT)
LOGINS = _delegate("logins:logins_entry", _ROOT)
COPY = _delegate("copies:copy_entry", f"add|list|log|remove|run {_NAMED}", _show)
RULES = _delegate("tag_rules:rules_entry", f"apply|immutable|list|retention {_NAMED}", _show)
USER = _delegate("accounts:user_entry", f"add|list|passwd|quota|remove {_NAMED}", _show)
ORG = _delegate(
    "accounts:organisation_entry", f"add|list|member|quota|remove|token {_NAMED}", _show
)
