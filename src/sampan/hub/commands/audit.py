"""`sampan hub audit`: the audit log as JSON lines, for other programs."""

import argparse
import sys
import time

from sampan.hub.audit.entries import ACTIONS, AuditFilter, list_after
from sampan.hub.commands import accounts
from sampan.hub.commands.subcommands import set_action
from sampan.hub.config import make_parser, parse_duration_s
from sampan.hub.db.engine import HubDatabase

POLL_INTERVAL_S = 1.0


def audit_entry(argv: list[str]) -> int:
    """Run `sampan hub audit` and return its exit status."""
    return accounts.run(make_audit_parser(), argv)


def make_audit_parser() -> argparse.ArgumentParser:
    parser = make_parser("sampan hub audit", "Print the audit log as JSON lines")
    set_action(parser, _print_entries)
    parser.add_argument(
        "--since",
        type=parse_duration_s,
        default=0,
        metavar="TIME",
        help="only entries of this period, like 24h",
    )
    parser.add_argument("--action", dest="what", choices=list(ACTIONS), metavar="ACTION",
        default="", help="only this action, like repo.tag.push")  # fmt: skip
    parser.add_argument("--actor", default="", metavar="USER", help="only this account's actions")
    parser.add_argument("-f", "--follow", action="store_true", help="keep printing new entries")
    parser.add_argument("name", nargs="?", metavar="NAME", help="account or organization")
    return parser


def _print_entries(args: argparse.Namespace, database: HubDatabase) -> None:
    """Print the matching entries as JSON lines, oldest first; --follow polls for new ones."""
    since_ns = time.time_ns() - args.since * 10**9 if args.since else 0
    audit_filter = AuditFilter(args.name, action=args.what, actor=args.actor, from_ns=since_ns)
    last_id = 0
    while True:
        entries = database.read_now(list_after, audit_filter=audit_filter, after=last_id)
        for entry in entries:
            sys.stdout.buffer.write(entry.encode_json() + b"\n")
        sys.stdout.flush()
        if entries:
            last_id = entries[-1].id
        elif args.follow:
            time.sleep(POLL_INTERVAL_S)
        else:
            return
