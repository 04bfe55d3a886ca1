"""Declare the hub's subcommands, and print their results."""

import argparse
import sys
from collections.abc import Callable, Sequence
from typing import TypeAlias

from sqlalchemy import Connection

from sampan.hub.config import HelpText, add_storage_flags
from sampan.hub.db.engine import HubDatabase

Action = Callable[[argparse.Namespace, HubDatabase], None]
Verbs: TypeAlias = "argparse._SubParsersAction[argparse.ArgumentParser]"  # noqa: SLF001 - it has no other name
Columns = dict[str, tuple[str, Callable[..., object]]]  # template field -> heading, getter


def show_plainly(columns: Columns, items: Sequence[object], _format: str) -> str:
    """Format a listing as tab-separated values, for callers without a table formatter."""
    lines = [[heading for heading, _ in columns.values()]]
    lines += [[str(value(item)) for _, value in columns.values()] for item in items]
    return "".join("\t".join(cells) + "\n" for cells in lines)


Show = Callable[[Columns, Sequence[object], str], str]


def add_format(verb: argparse.ArgumentParser, show: Show) -> None:
    """Add `--format` and `--quiet` to a subcommand that lists something."""
    verb.add_argument("--format", default="", metavar="FORMAT", help="table, json or a Go template")
    verb.add_argument("-q", "--quiet", action="store_true", help="only names")
    verb.set_defaults(show=show)


def print_items(given: argparse.Namespace, columns: Columns, items: Sequence[object]) -> None:
    """Print the items in the format of --format, or only their names with --quiet."""
    if given.quiet:
        columns = {"Name": columns["Name"]}
    text = "{{.Name}}" if given.quiet else given.format
    sys.stdout.write(given.show(columns, items, text))


def set_action(parser: argparse.ArgumentParser, action: Action) -> None:
    """Add the flags that find the database, and make `action` the function that is run."""
    add_storage_flags(parser, has_blobs=False)
    parser.set_defaults(action=action)


def add_verb(
    verbs: Verbs, name: str, action: Action, summary: str, named: str = ""
) -> argparse.ArgumentParser:
    """Add a subcommand and return its parser. `name_help` adds a NAME argument with that help."""
    parser = verbs.add_parser(
        name,
        help=summary,
        description=summary[0].upper() + summary[1:],
        allow_abbrev=False,
        formatter_class=HelpText,
    )
    set_action(parser, action)
    if named:
        parser.add_argument("name", metavar="NAME", help=named)
    return parser


def make_action(change: Callable[[Connection, argparse.Namespace], object]) -> Action:
    """Return an action that runs `change` in a transaction, then prints the argument NAME."""

    def act(given: argparse.Namespace, database: HubDatabase) -> None:
        database.write_now(change, given)
        sys.stdout.write(f"{given.name}\n")

    return act
