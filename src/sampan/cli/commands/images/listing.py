"""`images`: one row per tag, digest or untagged image."""

from sampan.cli.command import Command
from sampan.cli.context import Context
from sampan.cli.human import format_age, format_local_time, format_size, shorten_id
from sampan.cli.output import Listing
from sampan.cli.type_hints import Any
from sampan.client.api import encode_filters
from sampan.lib.text.flags import Flag, Flags
from sampan.lib.units import format_human_size

Item = dict[str, Any]


TYPE_NAME = "*formatter.imageContext"
NONE = "<none>"


def _split_tag(reference: str) -> tuple[str, str]:
    """Split a reference into name and tag; a missing tag is `<none>`."""
    name, colon, tag = reference.rpartition(":")
    return (name, tag) if colon and "/" not in tag else (reference, NONE)


def list_rows(images: list[Item], *, with_digests: bool = False) -> list[Item]:
    """Return one item for each (repository, tag), or for each (repository, tag, digest).

    Each is the image plus `_name`, a (repository, tag, digest) tuple with `<none>` for missing
    parts. Unnamed images and repositories with only digests get rows too.
    """
    rows: list[Item] = []
    for image in images:
        tags = [_split_tag(tag) for tag in image.get("RepoTags") or () if tag != "<none>:<none>"]
        digests = [
            tuple(digest.split("@", 1))
            for digest in image.get("RepoDigests") or ()
            if "@" in digest
        ]
        digests = [digest for digest in digests if digest[0] != NONE]
        digests_by_name: dict[str, list[str]] = {}
        for name, digest in digests:
            digests_by_name.setdefault(name, []).append(digest)
        if not tags and not digests:
            rows.append({**image, "_name": (NONE, NONE, NONE)})
        for name, tag in tags:
            row_digests = (
                digests_by_name.get(name, [NONE])
                if with_digests
                else digests_by_name.get(name, [NONE])[:1]
            )
            rows += [{**image, "_name": (name, tag, digest)} for digest in row_digests]
        tagged = {name for name, _ in tags}
        for name, name_digests in digests_by_name.items():
            if name not in tagged:
                row_digests = name_digests if with_digests else name_digests[:1]
                rows += [{**image, "_name": (name, NONE, digest)} for digest in row_digests]
    return rows


def _format_optional_size(value: Any) -> str:
    """Format a size, or return "N/A" if it is None or negative."""
    return "N/A" if value is None or value < 0 else format_human_size(value)


def make_listing(*, no_trunc: bool, digests: bool = False) -> Listing:
    """Define the `images` table. `digests` adds the DIGEST column."""
    columns: dict[str, Any] = {
        "ID": ("IMAGE ID", lambda row: row["Id"] if no_trunc else shorten_id(row["Id"])),
        "Repository": ("REPOSITORY", lambda row: row["_name"][0]),
        "Tag": ("TAG", lambda row: row["_name"][1]),
        "Digest": ("DIGEST", lambda row: row["_name"][2]),
        "CreatedSince": (
            "CREATED",
            lambda row: format_age(row["Created"]) if row["Created"] > 0 else "N/A",
        ),
        "CreatedAt": ("CREATED AT", lambda row: format_local_time(row["Created"])),
        "Size": ("SIZE", lambda row: format_size(row["Size"])),
        "Containers": (
            "CONTAINERS",
            lambda row: "N/A" if row.get("Containers", -1) < 0 else str(row["Containers"]),
        ),
        "VirtualSize": (
            "SIZE",
            lambda row: format_human_size(row.get("VirtualSize") or row["Size"]),
        ),
        "SharedSize": ("SHARED SIZE", lambda row: _format_optional_size(row.get("SharedSize"))),
        "UniqueSize": ("UNIQUE SIZE", _format_unique_size),
    }
    fields = ["Repository", "Tag", "Digest", "ID", "CreatedSince", "Size"]
    if not digests:
        fields.remove("Digest")
    return Listing(TYPE_NAME, columns, fields)


def _format_unique_size(row: Item) -> str:
    """Format the size that an image shares with no other image, or "N/A"."""
    shared = row.get("SharedSize", -1)
    if shared is None or shared < 0:
        return "N/A"
    return format_human_size(row["Size"] - shared)


def run_images(context: Context, flags: Flags, arguments: list[str]) -> None:
    """List images, newest first; an argument filters by reference.

    The default format is the client config's `imagesFormat`. --tree shows platforms, and hides
    untagged images unless --all or a `dangling` filter is given.
    """
    filters = flags.get_filters()
    if arguments:
        filters.setdefault("reference", []).append(arguments[0])
    query = [("all", "1")] if flags.get_bool("all") else []
    query += encode_filters(filters)
    if flags.get_bool("tree"):
        from sampan.cli.commands.images.tree import check_flags, render_tree

        check_flags(flags)
        images = context.client.get("/images/json", [*query, ("manifests", "1")])
        if not flags.get_bool("all") and "dangling" not in filters:
            images = [image for image in images if image.get("RepoTags")]
        context.out(render_tree(images, context.environment))
        return
    images = context.client.get("/images/json", query)
    images.sort(key=lambda image: image["Created"], reverse=True)
    digests = flags.get_bool("digests")
    listing = make_listing(no_trunc=flags.get_bool("no-trunc"), digests=digests)
    listing.print_items(context, flags, list_rows(images, with_digests=digests), "imagesFormat")


LS = Command(
    run_images,
    "[OPTIONS] [REPOSITORY[:TAG]]",
    flags=(
        Flag("-a, --all", "Show all images (default hides intermediate images)"),
        Flag("--digests", "Show digests"),
        Flag("-f, --filter filter", "Filter output based on conditions provided"),
        Flag("--format string", "Format output: table, json, or a Go template"),
        Flag("--no-trunc", "Don't truncate output"),
        Flag("-q, --quiet", "Only show image IDs"),
        Flag("--tree", "List the platforms of each image, too"),
    ),
)
