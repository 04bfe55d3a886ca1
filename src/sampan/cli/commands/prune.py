"""The `prune` subcommand of each object type, and `system prune`."""

from sampan.cli.command import Command, Exit
from sampan.cli.commands.buildx.common import COMMON_FLAGS, TIMEOUT_FLAG, check_builder
from sampan.cli.context import Context
from sampan.client.api import encode_filters
from sampan.lib.text.flags import Flag, Flags, parse_filter
from sampan.lib.units import format_human_size

Filters = dict[str, list[str]]
Query = list[tuple[str, str]]

SECTIONS = {  # object type -> report title and field of the API response
    "containers": ("Deleted Containers", "ContainersDeleted"),
    "networks": ("Deleted Networks", "NetworksDeleted"),
    "volumes": ("Deleted Volumes", "VolumesDeleted"),
    "images": ("Deleted Images", "ImagesDeleted"),
    "build": ("Deleted build cache objects", "CachesDeleted"),
}
CONTAINERS_WARNING = "WARNING! This will remove all stopped containers."
DANGLING_WARNING = "WARNING! This will remove all dangling images."
IMAGES_WARNING = (
    "WARNING! This will remove all images without at least one container associated to them."
)
NETWORKS_WARNING = (
    "WARNING! This will remove all custom networks not used by at least one container."
)
ANONYMOUS_VOLUMES_WARNING = (
    "WARNING! This will remove anonymous local volumes not used by at least one container."
)
VOLUMES_WARNING = "WARNING! This will remove all local volumes not used by at least one container."
CACHE_LIMIT_FLAGS = ("keep-storage", "reserved-space", "max-used-space", "min-free-space")
CACHE_WARNING = "WARNING! This will remove all dangling build cache."
ALL_CACHE_WARNING = "WARNING! This will remove all build cache."


def _read_filters(context: Context, flags: Flags) -> Filters:
    """Return the command line's filters plus those of the client config's `pruneFilters`.

    A configured `label` or `label!` filter is dropped if the command line has its opposite. Raises
    if the config file could not be read.
    """
    explicit = flags.get_filters()
    filters = flags.get_filters()
    context.config.check_readable("pruneFilters")
    for item in context.config.values.get("pruneFilters") or ():
        key, _, value = str(item).partition("=")
        opposite = {"label": "label!", "label!": "label"}.get(key, "")
        if value not in explicit.get(opposite, ()):
            filters.setdefault(key, []).append(value)
    return filters


def _format_section(title: str, lines: list[str]) -> str:
    """Return the title, the lines and a blank line; "" if there are no lines."""
    return f"{title}:\n" + "".join(line + "\n" for line in lines) + "\n" if lines else ""


def _prune_kind(context: Context, kind: str, query: Query) -> tuple[int, str]:
    """Remove the unused objects of a kind in `SECTIONS`; return the bytes freed and a report."""
    response = context.client.post(f"/{kind}/prune", query) or {}
    title, field = SECTIONS[kind]
    lines = response.get(field) or []
    if kind == "images":
        lines = [
            f"untagged: {line['Untagged']}"
            if line.get("Untagged")
            else f"deleted: {line['Deleted']}"
            for line in lines
        ]
    return response.get("SpaceReclaimed") or 0, _format_section(title, lines)


def _make_query(kind: str, flags: Flags, filters: Filters) -> Query:
    """Return the query of a prune request for one kind.

    For images, `dangling` follows --all. The build cache also gets `all` and the space limits.
    """
    if kind == "images":
        return encode_filters(
            {**filters, "dangling": ["false" if flags.get_bool("all") else "true"]}
        )
    query = []
    if kind == "build":
        query += [("all", "1")] if flags.get_bool("all") else []
        query += [
            (name, str(flags.get_int(name))) for name in CACHE_LIMIT_FLAGS if flags.get_int(name)
        ]
    return query + encode_filters(filters)


def _check_dangling_filter(flags: Flags, filters: Filters) -> None:
    """Raise Exit if a `dangling` filter contradicts the choice that `--all` makes."""
    expected = {"false", "0"} if flags.get_bool("all") else {"true", "1"}
    for value in filters.get("dangling", ()):
        if value not in expected:
            raise Exit(
                1,
                f"invalid filter 'dangling={value}': --all prunes all unused images, "
                "and without --all only dangling images are pruned",
            )


def _run_prune(
    context: Context, flags: Flags, kinds: list[str], filters: Filters, warning: str
) -> None:
    """Prune these object types, prompting unless --force is set. --dry-run only lists them.

    Prints what was removed and, unless only networks are pruned, the reclaimed space. Raises Exit
    if a `dangling` filter contradicts --all.
    """
    if "images" in kinds:
        _check_dangling_filter(flags, filters)
    if flags.get_bool("dry-run"):
        _print_dry_run(context, flags, kinds, filters)
    elif flags.get_bool("force") or context.confirm(warning):
        results = [_prune_kind(context, kind, _make_query(kind, flags, filters)) for kind in kinds]
        context.out("".join(text for _, text in results))
        if kinds != ["networks"]:
            context.out(
                f"Total reclaimed space: {format_human_size(sum(size for size, _ in results))}\n"
            )


def _print_dry_run(context: Context, flags: Flags, kinds: list[str], filters: Filters) -> None:
    """Print what pruning would remove. Raises Exit if the engine does not support dry runs.

    Build cache records are not listed: one line says that all or unused cache would be removed.
    """
    previewable = [kind for kind in kinds if kind != "build"]
    all_images = "1" if flags.get_bool("all") and "images" in kinds else "0"
    query = [*(("type", kind) for kind in previewable), ("all-images", all_images)]
    prunable = context.client.find("/system/prunable", [*query, *encode_filters(filters)])
    if prunable is None:
        raise Exit(1, "this engine has no --dry-run: it is Docker, or an older Sampan")
    text = "".join(_format_section(f"Would remove {kind}", prunable[kind]) for kind in previewable)
    context.out(text or f"Would remove no {', no '.join(previewable)}\n")
    if "build" in kinds:
        context.out(f"Would remove {'all' if flags.get_bool('all') else 'unused'} build cache\n")


def run_container_prune(context: Context, flags: Flags, _arguments: list[str]) -> None:
    """Remove stopped containers after confirmation; `pruneFilters` also applies."""
    _run_prune(context, flags, ["containers"], _read_filters(context, flags), CONTAINERS_WARNING)


def run_image_prune(context: Context, flags: Flags, _arguments: list[str]) -> None:
    """Remove dangling images, or with --all all unused ones; `pruneFilters` also applies."""
    warning = IMAGES_WARNING if flags.get_bool("all") else DANGLING_WARNING
    _run_prune(context, flags, ["images"], _read_filters(context, flags), warning)


def run_network_prune(context: Context, flags: Flags, _arguments: list[str]) -> None:
    """Remove unused custom networks after confirmation; `pruneFilters` also applies."""
    _run_prune(context, flags, ["networks"], _read_filters(context, flags), NETWORKS_WARNING)


def run_volume_prune(context: Context, flags: Flags, _arguments: list[str]) -> None:
    """Remove unused anonymous volumes, or with --all named ones too, after confirmation.

    `pruneFilters` also applies. Raises Exit if --all is combined with an `all` filter.
    """
    filters = _read_filters(context, flags)
    if flags.get_bool("all"):
        if "all" in filters:
            raise Exit(1, "conflicting options: cannot specify both --all and --filter all=1")
        filters["all"] = ["true"]
    warning = VOLUMES_WARNING if flags.get_bool("all") else ANONYMOUS_VOLUMES_WARNING
    _run_prune(context, flags, ["volumes"], filters, warning)


def run_builder_prune(context: Context, flags: Flags, _arguments: list[str]) -> None:
    """Remove build cache after confirmation, ignoring `pruneFilters`.

    Raises NotFound for an unknown builder.
    """
    check_builder(context, flags)
    warning = ALL_CACHE_WARNING if flags.get_bool("all") else CACHE_WARNING
    _run_prune(context, flags, ["build"], flags.get_filters(), warning)


def _format_system_warning(flags: Flags, filters: Filters) -> str:
    """Return the confirmation text that lists what `system prune` will remove."""
    prune_all = flags.get_bool("all")
    lines = ["all stopped containers", "all networks not used by at least one container"]
    if flags.get_bool("volumes"):
        lines.append("all anonymous volumes not used by at least one container")
    lines.append(
        "all images without at least one container associated to them"
        if prune_all
        else "all dangling images"
    )
    lines.append("all build cache" if prune_all else "unused build cache")
    text = "WARNING! This will remove:\n" + "".join(f"  - {line}\n" for line in lines)
    if items := sorted({f"{key}={value}" for key, values in filters.items() for value in values}):
        text += "\n  Items to be pruned will be filtered with:\n"
        text += "".join(f"  - {item}\n" for item in items)
    return text


def run_system_prune(context: Context, flags: Flags, _arguments: list[str]) -> None:
    """Prune containers, networks, images and build cache after one confirmation.

    --volumes adds anonymous volumes, and raises Exit with an `until` filter. `pruneFilters` also
    applies.
    """
    filters = _read_filters(context, flags)
    if flags.get_bool("volumes") and "until" in filters:
        raise Exit(1, 'ERROR: The "until" filter is not supported with "--volumes"')
    volumes = ["volumes"] if flags.get_bool("volumes") else []
    kinds = ["containers", "networks", *volumes, "images", "build"]
    _run_prune(context, flags, kinds, filters, _format_system_warning(flags, filters))


_DRY_RUN_FLAG = Flag("--dry-run", "Only list what would be removed")
# The check refuses an empty filter, such as an unset shell variable: it would prune everything.
_FILTER_FLAG = Flag(
    "--filter filter", 'Provide filter values (e.g. "label=<key>=<value>")', check=parse_filter
)
_FORCE_FLAG = Flag("-f, --force", "Do not prompt for confirmation")

_SHARED_FLAGS = (_DRY_RUN_FLAG, _FILTER_FLAG, _FORCE_FLAG)
_ALL_IMAGES_FLAG = Flag("-a, --all", "Remove all unused images, not just dangling ones")
_ALL_VOLUMES_FLAG = Flag("-a, --all", "Remove all unused volumes, not just anonymous ones")
CONTAINERS = Command(run_container_prune, "[OPTIONS]", flags=_SHARED_FLAGS)
NETWORKS = Command(run_network_prune, "[OPTIONS]", flags=_SHARED_FLAGS)
IMAGES = Command(run_image_prune, "[OPTIONS]", flags=(_ALL_IMAGES_FLAG, *_SHARED_FLAGS))
VOLUMES = Command(run_volume_prune, "[OPTIONS]", flags=(_ALL_VOLUMES_FLAG, *_SHARED_FLAGS))
BUILD_CACHE = Command(
    run_builder_prune,
    "[OPTIONS]",
    flags=(
        Flag("-a, --all", "Remove all unused build cache, not just dangling ones"),
        _FILTER_FLAG,
        _FORCE_FLAG,
        *(*COMMON_FLAGS, TIMEOUT_FLAG),
        Flag("--keep-storage bytes", "Amount of disk space to keep for cache"),
        Flag("--max-used-space bytes", "Maximum disk space that the cache may use after pruning"),
        Flag("--min-free-space bytes", "Target amount of free disk space after pruning"),
        Flag("--reserved-space bytes", "Amount of disk space that is always kept for cache"),
        Flag("--verbose", "No effect: removed records are always listed", hidden=True),
    ),
)
_VOLUMES_FLAG = Flag("--volumes", "Prune anonymous volumes")
SYSTEM = Command(
    run_system_prune, "[OPTIONS]", flags=(_ALL_IMAGES_FLAG, *_SHARED_FLAGS, _VOLUMES_FLAG)
)
