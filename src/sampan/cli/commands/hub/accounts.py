"""`hub user`, `org`, `rules`, `copy`: by a hub's database; their flags are the hub's."""

from __future__ import annotations

from sampan.cli.command import Command
from sampan.cli.commands.hub.hub import enter_hub

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence

    from sampan.cli.context import Context
    from sampan.cli.flags import Flags
    from sampan.cli.output import Columns


def show(columns: Columns, items: Sequence[object], format_text: str) -> str:
    """A listing as every other command prints it."""
    from sampan.cli.output import Listing

    return Listing("*hub.listContext", columns, tuple(columns)).text(items, format_text)


def users(_context: Context, _flags: Flags, words: list[str]) -> int:
    return enter_hub("sampan.hub.administering", "user_entry", words, show)


def organisations(_context: Context, _flags: Flags, words: list[str]) -> int:
    return enter_hub("sampan.hub.administering", "organisation_entry", words, show)


def rules(_context: Context, _flags: Flags, words: list[str]) -> int:
    return enter_hub("sampan.hub.ruling", "rules_entry", words, show)


def copies(_context: Context, _flags: Flags, words: list[str]) -> int:
    return enter_hub("sampan.hub.copying_commands", "copy_entry", words, show)


COPY = Command(copies, "add|list|log|remove|run --root DIR [OPTIONS] [NAME]", most=None, raw=True)
RULES = Command(
    rules, "apply|immutable|list|retention --root DIR [OPTIONS] [NAME]", most=None, raw=True
)
USER = Command(
    users, "add|list|passwd|quota|remove --root DIR [OPTIONS] [NAME]", most=None, raw=True
)
ORG = Command(
    organisations,
    "add|list|member|quota|remove|token --root DIR [OPTIONS] [NAME]",
    most=None,
    raw=True,
)
