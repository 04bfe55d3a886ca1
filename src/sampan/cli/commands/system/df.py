"""`system df`: the disk space of images, containers, volumes and the build cache."""

from sampan.cli.command import Command
from sampan.cli.commands.containers import listing as containers
from sampan.cli.commands.images import listing as images
from sampan.cli.commands.volumes import listing as volumes
from sampan.cli.context import Context
from sampan.cli.human import format_age, parse_seconds
from sampan.cli.output import Listing, parse_template, render_template, unescape
from sampan.cli.type_hints import Any
from sampan.lib.text.flags import Flag, Flags
from sampan.lib.units import format_human_size

Usage = dict[str, Any]


ACTIVE_STATES = frozenset({"running", "paused", "restarting"})
SUMMARY_TYPE = "*formatter.diskUsageImagesContext"
SUMMARY_FIELDS = ("Type", "TotalCount", "Active", "Size", "Reclaimable")
IMAGE_FIELDS = "Repository Tag ID CreatedSince Size SharedSize UniqueSize Containers"
CONTAINER_FIELDS = "ID Image Command LocalVolumes Size RunningFor Status Names"
CACHE_FIELDS = ("ID", "CacheType", "Size", "CreatedSince", "LastUsedSince", "UsageCount", "Shared")


def _format_reclaimable(size_bytes: int, total_bytes: int) -> str:
    """Format a size with its share of the total, such as "1.2GB (40%)"; no share if that is 0."""
    text = format_human_size(size_bytes)
    return f"{text} ({size_bytes * 100 // total_bytes}%)" if total_bytes > 0 else text


def _make_row(kind: str, count: int, active: int, size_bytes: int, reclaimable: str) -> list[str]:
    """Return the cells of one row of the summary, in the order of SUMMARY_FIELDS."""
    return [kind, str(count), str(active), format_human_size(size_bytes), reclaimable]


def _make_images_row(usage: Usage) -> list[str]:
    """Return the Images row; all but the unshared size of images in use is reclaimable."""
    entries = usage.get("Images") or []
    total = usage.get("LayersSize") or 0
    used = sum(
        image["Size"] - image.get("SharedSize", 0)
        for image in entries
        if image.get("Containers", 0) > 0 and image["Size"] >= 0 and image.get("SharedSize", 0) >= 0
    )
    active = sum(1 for image in entries if image.get("Containers", 0) > 0)
    return _make_row(
        "Images", len(entries), active, total, _format_reclaimable(max(total - used, 0), total)
    )


def _make_containers_row(usage: Usage) -> list[str]:
    """Return the Containers row: writable layer sizes, reclaimable unless in ACTIVE_STATES."""
    entries = usage.get("Containers") or []
    total = sum(item.get("SizeRw") or 0 for item in entries)
    reclaimable = sum(
        item.get("SizeRw") or 0 for item in entries if item.get("State") not in ACTIVE_STATES
    )
    active = sum(1 for item in entries if item.get("State") in ACTIVE_STATES)
    return _make_row(
        "Containers", len(entries), active, total, _format_reclaimable(reclaimable, total)
    )


def _make_volumes_row(usage: Usage) -> list[str]:
    """Return the Local Volumes row; unreferenced volumes are reclaimable.

    The total includes the snapshots of bind mounts.
    """
    entries = usage.get("Volumes") or []
    sizes = [(item.get("UsageData") or {}).get("Size", 0) for item in entries]
    counts = [(item.get("UsageData") or {}).get("RefCount", 0) for item in entries]
    total = sum(size for size in sizes if size > 0) + usage.get("BindSnapshotsSize", 0)
    reclaimable = sum(
        size for size, count in zip(sizes, counts, strict=True) if count == 0 and size > 0
    )
    active = sum(1 for count in counts if count > 0)
    return _make_row(
        "Local Volumes", len(entries), active, total, _format_reclaimable(reclaimable, total)
    )


def _make_cache_row(usage: Usage) -> list[str]:
    """Return the Build Cache row; its sizes exclude shared records, and have no percentage."""
    cache_records = usage.get("BuildCache") or []
    total = sum(item["Size"] for item in cache_records if not item.get("Shared"))
    used = sum(
        item["Size"] for item in cache_records if item.get("InUse") and not item.get("Shared")
    )
    active = sum(1 for item in cache_records if item.get("InUse"))
    return _make_row(
        "Build Cache", len(cache_records), active, total, format_human_size(total - used)
    )


def _make_summary_listing() -> Listing:
    """Define the table of `system df`, with one row for each kind of object."""
    headings = ("TYPE", "TOTAL", "ACTIVE", "SIZE", "RECLAIMABLE")
    columns: dict[str, Any] = {
        name: (headings[index], lambda row, index=index: row[index])
        for index, name in enumerate(SUMMARY_FIELDS)
    }
    return Listing(SUMMARY_TYPE, columns, SUMMARY_FIELDS)


def _make_cache_listing() -> Listing:
    """Define the build cache's table in `system df --verbose`."""
    columns: dict[str, Any] = {
        "ID": ("CACHE ID", lambda item: item["ID"][:12]),
        "Parent": ("PARENT", lambda item: ", ".join(item.get("Parents") or ())),
        "CacheType": ("CACHE TYPE", lambda item: item["Type"]),
        "Description": ("DESCRIPTION", lambda item: item.get("Description", "")),
        "InUse": ("IN USE", lambda item: "true" if item.get("InUse") else "false"),
        "Shared": ("SHARED", lambda item: "true" if item.get("Shared") else "false"),
        "Size": ("SIZE", lambda item: format_human_size(item["Size"], digits=3)),
        "CreatedAt": ("CREATED AT", lambda item: item.get("CreatedAt", "")),
        "CreatedSince": ("CREATED", lambda item: format_age(parse_seconds(item["CreatedAt"]))),
        "LastUsedAt": ("LAST USED AT", lambda item: item.get("LastUsedAt") or ""),
        "LastUsedSince": (
            "LAST USED",
            lambda item: (
                format_age(parse_seconds(item["LastUsedAt"])) if item.get("LastUsedAt") else ""
            ),
        ),
        "UsageCount": ("USAGE", lambda item: str(item.get("UsageCount", 0))),
    }
    return Listing("*formatter.buildCacheContext", columns, CACHE_FIELDS)


def _make_verbose_listings(*, full_ids: bool) -> dict[str, Listing]:
    """Define the four tables of `system df --verbose`, by section name."""
    image = images.make_listing(no_trunc=full_ids)
    container = containers.make_listing(no_trunc=full_ids)
    return {
        "Images": Listing(image.type_name, image.columns, IMAGE_FIELDS.split()),
        "Containers": Listing(container.type_name, container.columns, CONTAINER_FIELDS.split()),
        "Volumes": volumes.make_listing(("Name", "Links", "Size")),
        "BuildCache": _make_cache_listing(),
    }


def _list_verbose_items(usage: Usage) -> dict[str, list[Any]]:
    """Return the rows of the four tables of `system df --verbose`, by section name."""
    return {
        "Images": images.list_rows(usage.get("Images") or []),
        # Count only the writable layer: image sizes have their own table.
        "Containers": [{**item, "SizeRootFs": 0} for item in usage.get("Containers") or ()],
        "Volumes": usage.get("Volumes") or [],
        "BuildCache": usage.get("BuildCache") or [],
    }


def _format_verbose_text(usage: Usage) -> str:
    """Format the titled tables of images, containers, volumes and build cache."""
    listings = _make_verbose_listings(full_ids=False)
    items = _list_verbose_items(usage)
    cache = format_human_size(sum(item["Size"] for item in items["BuildCache"]))
    titles = {
        "Images": "Images space usage:\n\n",
        "Containers": "\nContainers space usage:\n\n",
        "Volumes": "\nLocal Volumes space usage:\n\n",
        "BuildCache": f"\nBuild cache usage: {cache}\n\n",
    }
    return "".join(titles[name] + listings[name].render(items[name]) for name in titles)


def _render_verbose(usage: Usage, format_text: str) -> str:
    """Render the detailed disk usage with a `--format` template, or as JSON."""
    from sampan.lib.gotemplate.values import TemplateRow

    listings = _make_verbose_listings(full_ids=True)
    items = _list_verbose_items(usage)
    if format_text in {"json", "{{json .}}", "{{ json . }}"}:
        rows = {
            name: listing.render(items[name], "json").splitlines()
            for name, listing in listings.items()
        }
        fields = ",".join(f'"{name}":[{",".join(lines)}]' for name, lines in rows.items())
        return "{" + fields + ("}\n" if format_text == "json" else "}")
    records: dict[str, object] = {
        name: [TemplateRow(listing.type_name, listing.columns, item) for item in items[name]]
        for name, listing in listings.items()
    }
    return render_template(parse_template(unescape(format_text)), records)


def run_system_df(context: Context, flags: Flags, _arguments: list[str]) -> None:
    """Print the disk usage by kind, or with --verbose by object.

    Without --format, the summary adds rows for the trash and its logs, unless they are empty.
    """
    usage = context.client.get("/system/df")
    format_text = flags.get_text("format")
    if flags.get_bool("verbose"):
        context.out(
            _render_verbose(usage, format_text) if format_text else _format_verbose_text(usage)
        )
        return
    rows = [
        _make_images_row(usage),
        _make_containers_row(usage),
        _make_volumes_row(usage),
        _make_cache_row(usage),
    ]
    report = {} if format_text else context.client.find("/trash") or {}
    if trash := report.get("Items"):
        total = sum(item["Size"] for item in trash)
        rows.append(_make_row("Trash", len(trash), 0, total, _format_reclaimable(total, total)))
    if size := report.get("LogSize"):
        reclaimable = _format_reclaimable(size, size)
        rows.append(_make_row("Retained Logs", report["LogCount"], 0, size, reclaimable))
    context.out(_make_summary_listing().render(rows, format_text))


DF = Command(
    run_system_df,
    "[OPTIONS]",
    flags=(
        Flag("--format string", "Format output: table, json, or a Go template"),
        Flag("-v, --verbose", "Show detailed information on space usage"),
    ),
)
