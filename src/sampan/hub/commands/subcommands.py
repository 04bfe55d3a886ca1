"""Declare the hub's subcommands, and print their results."""

import argparse
import sys
from collections.abc import Callable, Sequence
from typing import TypeAlias

from sqlalchemy import Connection

from sampan.hub.config import HubHelpFormatter, add_storage_flags
from sampan.hub.db.engine import HubDatabase

Action = Callable[[argparse.Namespace, HubDatabase], None]
Subparsers: TypeAlias = "argparse._SubParsersAction[argparse.ArgumentParser]"  # noqa: SLF001 - it has no other name
Columns = dict[str, tuple[str, Callable[..., object]]]  # template field -> heading, getter


def format_tab_separated(columns: Columns, items: Sequence[object], _format: str) -> str:
    """Format a listing as tab-separated values with a heading line, ignoring the format."""
    lines = [[heading for heading, _ in columns.values()]]
    lines += [[str(value(item)) for _, value in columns.values()] for item in items]
    return "".join("\t".join(cells) + "\n" for cells in lines)


ListFormatter = Callable[[Columns, Sequence[object], str], str]


def add_format_flags(parser: argparse.ArgumentParser, show: ListFormatter) -> None:
    """Add `--format` and `--quiet` to a listing subcommand, and store the formatter as `show`."""
    parser.add_argument(
        "--format", default="", metavar="FORMAT", help="table, json or a Go template"
    )
    parser.add_argument("-q", "--quiet", action="store_true", help="only names")
    parser.set_defaults(show=show)


def print_items(args: argparse.Namespace, columns: Columns, items: Sequence[object]) -> None:
    """Print the items in the format of --format, or only their names with --quiet."""
    if args.quiet:
        columns = {"Name": columns["Name"]}
    template = "{{.Name}}" if args.quiet else args.format
    sys.stdout.write(args.show(columns, items, template))


def set_action(parser: argparse.ArgumentParser, action: Action) -> None:
    """Add the flags that find the database, and make `action` the function that is run."""
    add_storage_flags(parser, has_blobs=False)
    parser.set_defaults(action=action)


def add_subcommand(
    subparsers: Subparsers, name: str, action: Action, summary: str, name_help: str = ""
) -> argparse.ArgumentParser:
    """Add a subcommand that runs `action` and takes the storage flags; return its parser.

    `name_help` adds a NAME argument with that help.
    """
    parser = subparsers.add_parser(
        name,
        help=summary,
        description=summary[0].upper() + summary[1:],
        allow_abbrev=False,
        formatter_class=HubHelpFormatter,
    )
    set_action(parser, action)
    if name_help:
        parser.add_argument("name", metavar="NAME", help=name_help)
    return parser


def make_action(change: Callable[[Connection, argparse.Namespace], object]) -> Action:
    """Return an action that runs `change` in a transaction, then prints the argument NAME."""

    def action(args: argparse.Namespace, database: HubDatabase) -> None:
        database.write_now(change, args)
        sys.stdout.write(f"{args.name}\n")

    return action
