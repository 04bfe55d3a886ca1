"""`hub user`, `org`, `rules` and `copy`: they work on a hub's database and parse their own
flags.
"""

from sampan.cli.command import Command
from sampan.cli.commands.hub.hub import enter_hub
from sampan.cli.context import Context
from sampan.cli.flags import Flags
from sampan.cli.hints import Sequence
from sampan.cli.output import Columns


def show(columns: Columns, items: Sequence[object], format_text: str) -> str:
    """Format a listing as every other command prints it."""
    from sampan.cli.output import Listing

    return Listing("*hub.listContext", columns, tuple(columns)).text(items, format_text)


def run_hub_user(_context: Context, _flags: Flags, words: list[str]) -> int:
    """Run `hub user`, which manages the registry's user accounts."""
    return enter_hub("sampan.hub.commands.accounts", "user_entry", words, show)


def run_hub_org(_context: Context, _flags: Flags, words: list[str]) -> int:
    """Run `hub org`, which manages the registry's organisations."""
    return enter_hub("sampan.hub.commands.accounts", "organisation_entry", words, show)


def run_hub_rules(_context: Context, _flags: Flags, words: list[str]) -> int:
    """Run `hub rules`, which manages the registry's rules for tags."""
    return enter_hub("sampan.hub.commands.tag_rules", "rules_entry", words, show)


def run_hub_copy(_context: Context, _flags: Flags, words: list[str]) -> int:
    return enter_hub("sampan.hub.commands.copies", "copy_entry", words, show)


COPY = Command(run_hub_copy, "add|list|log|remove|run --root DIR [OPTIONS] [NAME]", raw=True)
RULES = Command(
    run_hub_rules, "apply|immutable|list|retention --root DIR [OPTIONS] [NAME]", raw=True
)
USER = Command(run_hub_user, "add|list|passwd|quota|remove --root DIR [OPTIONS] [NAME]", raw=True)
ORG = Command(
    run_hub_org,
    "add|list|member|quota|remove|token --root DIR [OPTIONS] [NAME]",
    raw=True,
)
