"""`sampan hub copy`: manage replication to and from other registries."""

import argparse
import sys

from sqlalchemy import Connection

from sampan.hub.automation.encryption import load_cipher
from sampan.hub.commands import accounts
from sampan.hub.commands.subcommands import (
    Columns,
    ListFormatter,
    add_format_flags,
    add_subcommand,
    format_tab_separated,
    make_action,
    print_items,
)
from sampan.hub.config import BadHubUsage, build_config, make_parser, parse_duration_s
from sampan.hub.db.engine import HubDatabase
from sampan.hub.replication import rules


def copy_entry(argv: list[str], show: ListFormatter = format_tab_separated) -> int:
    """Run `sampan hub copy` and return its exit status. `show` formats listings."""
    return accounts.run(make_copy_parser(show), argv)


def make_copy_parser(show: ListFormatter = format_tab_separated) -> argparse.ArgumentParser:
    """Build the parser of `sampan hub copy`, which replicates images between registries."""
    parser = make_parser("sampan hub copy", "Replicate images to and from other registries")
    subparsers = parser.add_subparsers(metavar="COMMAND", required=True)
    add = add_subcommand(
        subparsers, "add", _add_copy_rule, "create a replication rule and run it now", "the copy"
    )
    add.add_argument("source", metavar="FROM", help="crew/app, crew/*, docker.io/library/python")
    add.add_argument("target", metavar="TO", help="the destination, in the same form")
    add.add_argument("--tags", action="append", default=[], metavar="PATTERN",
        help="copy only matching tags (repeatable; default: all)")  # fmt: skip
    add.add_argument(
        "--every",
        type=parse_duration_s,
        default=0,
        metavar="TIME",
        help="repeat at this interval, like 6h",
    )
    add.add_argument("--at-push", action="store_true", help="repeat after each push to this hub")
    add.add_argument("--user", default="", metavar="NAME", help="account at the other registry")
    add.add_argument("--password-stdin", action="store_true", help="read its password from stdin")
    add_format_flags(
        add_subcommand(subparsers, "list", _list_copy_rules, "list replication rules"), show
    )
    add_subcommand(subparsers, "log", _print_log, "show the log of the last run", "the copy")
    add_subcommand(subparsers, "run", _run_copy_rule_now, "run a replication rule now", "the copy")
    add_subcommand(
        subparsers,
        "remove",
        _remove_copy_rule,
        "remove a rule, but keep the copied images",
        "the copy",
    )
    return parser


def _add_copy_rule(args: argparse.Namespace, database: HubDatabase) -> None:
    """Add a rule that copies images to or from another registry, and print its name.

    The rule acts as the oldest administrator. A password is read from stdin and stored encrypted.
    Raises BadHubUsage unless --user and --password-stdin are used together.
    """
    if bool(args.user) != args.password_stdin:
        raise BadHubUsage("--user and --password-stdin must be used together")
    secret = ""
    if args.user:
        cipher = load_cipher(build_config(args).root)
        secret = cipher.encrypt(sys.stdin.readline().rstrip("\r\n"))
    rule = rules.NewReplicationRule(
        name=args.name,
        source=args.source,
        target=args.target,
        tags=args.tags,
        every_s=args.every,
        at_push=args.at_push,
        username=args.user,
        secret=secret,
    )

    def add_rule(connection: Connection) -> None:
        rules.add(connection, rule, rules.get_oldest_administrator(connection))

    database.write_now(add_rule)
    sys.stdout.write(f"{args.name}\n")


def _list_copy_rules(args: argparse.Namespace, database: HubDatabase) -> None:
    """Print each replication rule's name, source, target, state, copied count and problem."""
    columns: Columns = {
        "Name": ("NAME", lambda rule: rule.name),
        "From": ("FROM", lambda rule: rule.source_text),
        "To": ("TO", lambda rule: rule.target_text),
        "State": ("STATE", lambda rule: rule.state),
        "Copied": ("COPIED", lambda rule: rule.copied),
        "Problem": ("PROBLEM", lambda rule: rule.problem),
    }
    print_items(args, columns, database.read_now(rules.list_rules))


def _print_log(args: argparse.Namespace, database: HubDatabase) -> None:
    """Print the log of the named copy rule's last run."""
    rule = database.read_now(rules.get_rule, args.name)
    sys.stdout.write(f"{rule.log}\n" if rule.log else "")


@make_action
def _run_copy_rule_now(connection: Connection, args: argparse.Namespace) -> None:
    """Mark the rule as due; the running hub performs the replication."""
    rules.schedule_now(connection, args.name)


@make_action
def _remove_copy_rule(connection: Connection, args: argparse.Namespace) -> None:
    rules.remove(connection, args.name)
