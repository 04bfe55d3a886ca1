"""`sampan hub rules`: manage retention rules and immutable tags."""

import argparse
import sys

from sqlalchemy import Connection, select

from sampan.hub.accounts.repository_access import RepositoryNotFound
from sampan.hub.commands import accounts
from sampan.hub.commands.subcommands import (
    Columns,
    ListFormatter,
    add_format_flags,
    add_subcommand,
    format_tab_separated,
    print_items,
)
from sampan.hub.config import BadHubUsage, build_config, make_parser, parse_count
from sampan.hub.db.engine import HubDatabase
from sampan.hub.db.schema import namespaces, repositories
from sampan.hub.repositories.moves import NamespaceNotFound
from sampan.hub.retention import enforcement, rules
from sampan.hub.retention.retention import RetentionRule
from sampan.hub.v2.repositories import find_id


def rules_entry(argv: list[str], show: ListFormatter = format_tab_separated) -> int:
    """Run `sampan hub rules` and return its exit status. `show` formats listings."""
    return accounts.run(make_rules_parser(show), argv)


def make_rules_parser(show: ListFormatter = format_tab_separated) -> argparse.ArgumentParser:
    """Build the parser of `sampan hub rules`, for retention and immutable tags."""
    parser = make_parser("sampan hub rules", "Manage retention and immutable tags")
    subparsers = parser.add_subparsers(metavar="COMMAND", required=True)
    add_format_flags(add_subcommand(subparsers, "list", _list_rules, "list rules"), show)
    add = add_subcommand(
        subparsers, "retention", _set_retention, "set which tags are kept"
    ).add_argument
    add("--newest", type=parse_count, metavar="N", help="keep the N newest tags")
    add("--younger", type=parse_count, metavar="DAYS", help="keep tags pushed within DAYS")
    add("--pulled", type=parse_count, metavar="DAYS", help="keep tags pulled within DAYS")
    add("--keep", action="append", default=[], metavar="PATTERN", help="always keep these tags")
    add("--only", action="append", default=[], metavar="PATTERN", help="apply only to these tags")
    add("--none", action="store_true", help="remove the rule")
    add("path", metavar="NAME[/REPOSITORY]", help="all repositories of NAME, or one")
    add = add_subcommand(subparsers, "immutable", _set_immutable, "set immutable tags").add_argument
    add("--tags", action="append", default=[], metavar="PATTERN", help="protect these tags")
    add("--none", action="store_true", help="make all tags mutable")
    add("path", metavar="NAME/REPOSITORY", help="the repository")
    add = add_subcommand(
        subparsers, "apply", _apply, "remove the tags that no rule keeps, now"
    ).add_argument
    add("--dry-run", action="store_true", help="only list them")
    add(
        "path",
        metavar="NAME[/REPOSITORY]",
        nargs="?",
        default="",
        help="only in these repositories",
    )
    return parser


def _list_rules(args: argparse.Namespace, database: HubDatabase) -> None:
    """Print the namespaces, then the repositories, that have a retention rule or immutable tags."""

    def load_rows(connection: Connection) -> list[tuple[str, str, str]]:
        name = namespaces.c.name
        rows = [
            (row.name, row.retention, "")
            for row in connection.execute(select(name, namespaces.c.retention).order_by(name))
        ]
        columns = (name, repositories.c.name.label("repository"), repositories.c.retention)
        query = select(*columns, repositories.c.immutable_tags).join_from(repositories, namespaces)
        for row in connection.execute(query.order_by(name, repositories.c.name)):
            immutable = " ".join(rules.parse_immutable(row.immutable_tags))
            rows.append((f"{row.name}/{row.repository}", row.retention, immutable))
        return [
            (path, retention or "", immutable)
            for path, retention, immutable in rows
            if retention or immutable
        ]

    columns: Columns = {
        "Name": ("NAME", lambda row: row[0]),
        "Retention": ("RETENTION", lambda row: row[1]),
        "Immutable": ("IMMUTABLE", lambda row: row[2]),
    }
    print_items(args, columns, database.read_now(load_rows))


def _get_repository_id(connection: Connection, path: str) -> int:
    """Return the ID of NAME/REPOSITORY. Raises RepositoryNotFound, also for a path without "/"."""
    repository_id = find_id(connection, path) if "/" in path else None
    if repository_id is None:
        raise RepositoryNotFound(path)
    return repository_id


def _set_retention(args: argparse.Namespace, database: HubDatabase) -> None:
    """Set or remove the tag retention rule of a repository or namespace, and print the path.

    Reports on stderr how many tags would now expire. Raises RepositoryNotFound or
    NamespaceNotFound.
    """
    rule = None
    if not args.none:
        rule = RetentionRule(
            newest=args.newest,
            younger_days=args.younger,
            pulled_days=args.pulled,
            keep=tuple(args.keep),
            only=tuple(args.only),
        )

    def store_rule(connection: Connection) -> None:
        if "/" in args.path:
            rules.set_retention(connection, _get_repository_id(connection, args.path), rule)
        elif not rules.set_namespace_retention(connection, args.path, rule):
            raise NamespaceNotFound(args.path)

    database.write_now(store_rule)
    expiring = database.read_now(enforcement.list_expired_tags, args.path)
    if tag_count := sum(map(len, expiring.values())):
        advice = "`sampan hub rules apply --dry-run` lists them"
        sys.stderr.write(f"tags that the next garbage collection removes: {tag_count} ({advice})\n")
    sys.stdout.write(f"{args.path}\n")


def _set_immutable(args: argparse.Namespace, database: HubDatabase) -> None:
    """Set or clear the patterns of a repository's immutable tags, and print the path.

    Warns if no existing tag matches. Raises BadHubUsage unless exactly one of --tags and --none is
    given.
    """
    if bool(args.tags) == args.none:
        raise BadHubUsage("specify --tags PATTERN or --none")

    def store_patterns(connection: Connection) -> int:
        repository_id = _get_repository_id(connection, args.path)
        rules.set_immutable(connection, repository_id, args.tags)
        return len(rules.list_matching_tags(connection, repository_id, args.tags))

    match_count = database.write_now(store_patterns)
    if not (match_count or args.none):
        sys.stderr.write("no existing tag matches\n")
    sys.stdout.write(f"{args.path}\n")


def _apply(args: argparse.Namespace, database: HubDatabase) -> None:
    """Remove the tags that no retention rule keeps and print PATH:TAG; --dry-run only prints."""
    if args.dry_run:
        expiring = database.read_now(enforcement.list_expired_tags, args.path)
    else:
        expiring = enforcement.RetentionEnforcer(database, build_config(args).default_quotas).apply(
            args.path
        )
    for path, names in expiring.items():
        for name in names:
            sys.stdout.write(f"{path}:{name}\n")
