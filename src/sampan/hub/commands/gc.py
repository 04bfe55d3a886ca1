"""`sampan hub gc`: run garbage collection once, whether or not the hub is running."""

import argparse
import sys

from sampan.hub.commands import accounts
from sampan.hub.config import add_storage_flags, build_config, make_parser
from sampan.hub.db.engine import HubDatabase
from sampan.hub.gc_settings import read_gc_settings
from sampan.hub.resources import make_collector, open_storage
from sampan.hub.retention import enforcement
from sampan.lib import log as logs


def make_gc_parser() -> argparse.ArgumentParser:
    parser = make_parser(
        "sampan hub gc", "Remove unreferenced manifests and blobs (garbage collection)"
    )
    parser.epilog = "Omitted flags default to the values that the hub was last started with."
    add_storage_flags(parser)
    parser.add_argument("--dry-run", action="store_true", help="only show what would be removed")
    parser.set_defaults(action=_collect)
    return parser


def entry(argv: list[str]) -> int:
    """Run `sampan hub gc` and return its exit status."""
    return accounts.run(make_gc_parser(), argv)


def _collect(args: argparse.Namespace, database: HubDatabase) -> None:
    """Run one garbage collection, or only preview it, and print its counts.

    Omitted flags default to the hub's saved settings. Notes on stderr what a preview does not
    count, and how many tags no retention rule keeps; those tags are not removed.
    """
    flags = {name: value for name, value in vars(args).items() if value is not None}
    config = build_config(argparse.Namespace(**read_gc_settings(args.root) | flags))
    logs.configure(config.log_level)
    collector = make_collector(config, database, open_storage(config))
    counts = collector.preview() if args.dry_run else collector.collect()
    label = "would remove" if args.dry_run else "removed"
    sys.stdout.write(
        f"{label}: {counts.blobs} blobs ({counts.size_bytes} bytes), {counts.manifests} manifests, "
        f"{counts.links} links, {counts.uploads} uploads\n"
    )
    if args.dry_run and counts.manifests:
        sys.stderr.write("not counted: the images and signatures that only these manifests keep\n")
    if expired_count := sum(
        map(len, database.read_now(enforcement.list_expired_tags, "").values())
    ):
        advice = "`sampan hub rules apply` does"
        sys.stderr.write(
            f"tags that no rule keeps: {expired_count}; this command removes none ({advice})\n"
        )
