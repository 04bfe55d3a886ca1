"""`volume snapshot`, `rollback`, `clone`, `rename`, `export` and `import`."""

import sys

from sampan.cli.archive import open_input, read_chunks, save_body
from sampan.cli.command import Command, Exit
from sampan.cli.context import Context
from sampan.cli.human import format_date, parse_seconds
from sampan.cli.output import LIST_FORMAT, Columns
from sampan.cli.progress import show_progress
from sampan.cli.screen.fitted_tables import FittedListing
from sampan.cli.type_hints import Any, Iterator
from sampan.client.exchange import quote
from sampan.lib.text.flags import Flag, Flags
from sampan.lib.units import format_human_size
from sampan.wire.extensions import features
from sampan.wire.extensions.labels import COMPOSE_PREFIX

_SNAPSHOT_COLUMNS: Columns = {
    "Name": ("SNAPSHOT", lambda row: row["Name"]),
    "CreatedAt": ("CREATED", lambda row: format_date(parse_seconds(row["CreatedAt"]))),
    "Size": ("SIZE", lambda row: format_human_size(row["Size"])),
}


def _make_query(flags: Flags, **values: str) -> list[tuple[str, str]]:
    """Return `values` as query parameters, plus `pause` as "1" or "0" from --pause."""
    return [*values.items(), ("pause", "1" if flags.get_bool("pause") else "0")]


def _run_copy_operation(
    context: Context, volume: str, operation: str, query: list[tuple[str, str]]
) -> int:
    """Run a volume operation on the engine, and print the result's name and warnings.

    Shows a progress bar on a terminal, and returns 0. Raises Exit if the operation fails or the
    stream is truncated.
    """
    response = context.client.post_raw(f"/volumes/{quote(volume)}/{operation}", query)
    result: dict[str, Any] = {}

    def read() -> Iterator[dict[str, Any]]:
        for message in context.client.iter_objects(response):
            result.update(message.get("aux") or {})
            yield message

    show_progress(read(), sys.stderr if sys.stderr.isatty() else None)
    if not result:
        raise Exit(1, "the engine stopped before the copy was finished")
    for warning in result["Warnings"]:
        context.err(f"WARNING: {warning}\n")
    context.println(result["Name"])
    return 0


def run_snapshot(context: Context, flags: Flags, args: list[str]) -> int:
    """Create a volume snapshot, list snapshots with --list, or delete one with --rm.

    Creating and deleting print the snapshot's name. Raises Exit for --format without --list, and
    for --rm without a name or with --list.
    """
    volume, name = (*args, "")[:2]
    path = f"/volumes/{quote(volume)}/snapshots"
    if flags.is_set("format") and not flags.get_bool("list"):
        raise Exit(1, "--format needs --list")
    if flags.get_bool("rm"):
        if not name or flags.get_bool("list"):
            raise Exit(1, "--rm takes a volume and the name of a snapshot, and no --list")
        context.client.post(f"{path}/remove", [("snapshot", name)])
        context.println(name)
    elif flags.get_bool("list"):
        snapshots = context.client.post(f"{path}/list", [("all", "1")])
        listing = FittedListing(
            "*formatter.snapshotContext", _SNAPSHOT_COLUMNS, tuple(_SNAPSHOT_COLUMNS)
        )
        context.out(listing.render(snapshots, flags.get_text("format")))
    else:
        return _run_copy_operation(
            context, volume, "snapshots/create", _make_query(flags, snapshot=name)
        )
    return 0


def run_rollback(context: Context, _flags: Flags, args: list[str]) -> int:
    """Restore a volume's data from the named snapshot, or from its latest snapshot.

    Shows progress, prints the result's name and returns 0. Raises Exit on failure.
    """
    return _run_copy_operation(
        context, args[0], "rollback", [("snapshot", name) for name in args[1:]]
    )


def run_clone(context: Context, flags: Flags, args: list[str]) -> int:
    """Copy a volume or one of its snapshots to a new volume, and print the new name.

    First warns about Caddy files that may restrict access to the original but not to the clone.
    """
    query = _make_query(flags, to=args[1], snapshot=flags.get_text("snapshot"))
    if context.client.has_feature(features.DOMAINS):
        _warn_of_caddy_files(context, args[0])
    return _run_copy_operation(context, args[0], "clone", query)


def _warn_of_caddy_files(context: Context, volume: str) -> None:
    """Warn about Caddy files that may restrict access to a volume's data but not to its clone.

    These are the `.caddy` files of each domain that is served by a container which mounts the
    volume, or by another container of the same Compose project.
    """
    containers = context.client.get("/containers/json", [("all", "1")])
    groups = {container["Names"][0][1:]: _get_project_or_id(container) for container in containers}
    volume_users = {
        _get_project_or_id(container)
        for container in containers
        if any(mount.get("Name") == volume for mount in container["Mounts"])
    }
    sites = {}
    for row in context.client.get("/sampan/domains") if volume_users else ():
        if any(groups.get(target["Container"]) in volume_users for target in row["Targets"]):
            sites.update(dict.fromkeys(row.get("Files", ()), row["Name"]))
    for path, name in sites.items():
        if path.lower().endswith(".caddy"):
            advice = "if it restricts access, copy it for each domain that will serve the clone"
            context.err(f"WARNING: {path} applies only to {name}; {advice}\n")


def _get_project_or_id(container: dict[str, Any]) -> str:
    """Return a container's Compose project, or else its id."""
    return str(container["Labels"].get(f"{COMPOSE_PREFIX}project") or container["Id"])


def run_rename(context: Context, _flags: Flags, args: list[str]) -> None:
    """Rename a volume, printing nothing."""
    context.client.post(f"/volumes/{quote(args[0])}/rename", [("to", args[1])])


def run_export(context: Context, flags: Flags, args: list[str]) -> None:
    """Write a volume as a tar archive to --output or stdout.

    Raises Exit if the archive would go to a terminal.
    """
    target = flags.get_text("output")
    if not target and sys.stdout.isatty():
        raise Exit(1, "cowardly refusing to save to a terminal. Use the -o flag or redirect")
    path = f"/volumes/{quote(args[0])}/export"
    save_body(context.client.post_raw(path, _make_query(flags)), target)


def run_import(context: Context, _flags: Flags, args: list[str]) -> None:
    """Import a tar archive from a file, or stdin for "-", into a volume, and print its name."""
    path = f"/volumes/{quote(args[0])}/import"
    headers = {"Content-Type": "application/x-tar"}
    with open_input(args[1]) as file:
        context.client.call("POST", path, headers=headers, body=read_chunks(file)).read()
    context.println(args[0])


_PAUSE_FLAG = Flag("--pause", "Pause containers that write to the volume during the copy")

SNAPSHOT = Command(
    run_snapshot,
    "[OPTIONS] VOLUME [SNAPSHOT]",
    flags=(
        LIST_FORMAT,
        Flag("-l, --list", "List the volume's snapshots"),
        _PAUSE_FLAG,
        Flag("--rm", "Delete the snapshot"),
    ),
)
ROLLBACK = Command(run_rollback, "VOLUME [SNAPSHOT]")
CLONE = Command(
    run_clone,
    "[OPTIONS] VOLUME NEW_VOLUME",
    flags=(_PAUSE_FLAG, Flag("--snapshot string", "Copy this snapshot of the volume")),
)
RENAME = Command(run_rename, "VOLUME NEW_NAME")
EXPORT = Command(
    run_export,
    "[OPTIONS] VOLUME",
    flags=(Flag("-o, --output string", "Write to a file, instead of STDOUT"), _PAUSE_FLAG),
)
IMPORT = Command(run_import, "VOLUME file|-")
