"""Prune verbs, each alone and all together as `system prune`."""

from __future__ import annotations

from sampan.cli.command import Command, Exit
from sampan.cli.commands.buildx.common import COMMON, TIMEOUT, check_builder
from sampan.cli.context import Context
from sampan.cli.flags import Flag, Flags
from sampan.cli.hints import Any, Callable, Mapping
from sampan.client.api import encode_filters

Filters = dict[str, list[str]]


CONTAINERS_WARNING = "WARNING! This will remove all stopped containers."
DANGLING_WARNING = "WARNING! This will remove all dangling images."
IMAGES_WARNING = (
    "WARNING! This will remove all images without at least one container associated to them."
)
NETWORKS_WARNING = (
    "WARNING! This will remove all custom networks not used by at least one container."
)
ANONYMOUS_WARNING = (
    "WARNING! This will remove anonymous local volumes not used by at least one container."
)
VOLUMES_WARNING = "WARNING! This will remove all local volumes not used by at least one container."
CACHE_BOUNDS = ("keep-storage", "reserved-space", "max-used-space", "min-free-space")
CACHE_WARNING = "WARNING! This will remove all dangling build cache."
WHOLE_CACHE_WARNING = "WARNING! This will remove all build cache."


def _read_filters(context: Context, flags: Flags) -> Filters:
    """Return the command line's filters plus `pruneFilters` of the configuration file."""
    filters = flags.filters()
    configured = context.config.values.get("pruneFilters") or ()
    for item in configured:
        key, _, value = str(item).partition("=")
        filters.setdefault(key, []).append(value)
    return filters


def _post(context: Context, noun: str, filters: Filters) -> Any:
    """Send the prune request for a kind of object, and return the engine's answer."""
    query = encode_filters(filters)
    return context.client.post(f"/{noun}/prune", query) or {}


def _print_reclaimed(context: Context, size_bytes: int) -> None:
    from sampan.lib.units import human_size

    context.out(f"Total reclaimed space: {human_size(size_bytes)}\n")


def _format_section(title: str, lines: list[str]) -> str:
    return f"{title}:\n" + "".join(line + "\n" for line in lines) + "\n" if lines else ""


def prune_containers(context: Context, filters: Filters) -> tuple[int, str]:
    """Remove stopped containers; return the bytes freed and the text to print."""
    answer = _post(context, "containers", filters)
    text = _format_section("Deleted Containers", answer.get("ContainersDeleted") or [])
    return answer.get("SpaceReclaimed") or 0, text


def prune_networks(context: Context, filters: Filters) -> tuple[int, str]:
    """Remove unused networks; return 0 (bytes freed) and the text to print."""
    answer = _post(context, "networks", filters)
    return 0, _format_section("Deleted Networks", answer.get("NetworksDeleted") or [])


def prune_volumes(context: Context, filters: Filters) -> tuple[int, str]:
    """Remove unused volumes; return the bytes freed and the text to print."""
    answer = _post(context, "volumes", filters)
    text = _format_section("Deleted Volumes", answer.get("VolumesDeleted") or [])
    return answer.get("SpaceReclaimed") or 0, text


def prune_images(context: Context, filters: Filters, *, whole: bool) -> tuple[int, str]:
    """Remove dangling images, or all unused if `whole`; return bytes freed and a text."""
    answer = _post(context, "images", {**filters, "dangling": ["false" if whole else "true"]})
    lines = [
        f"untagged: {step['Untagged']}" if step.get("Untagged") else f"deleted: {step['Deleted']}"
        for step in answer.get("ImagesDeleted") or ()
    ]
    return answer.get("SpaceReclaimed") or 0, _format_section("Deleted Images", lines)


def prune_cache(
    context: Context, filters: Filters, *, whole: bool, bounds: Mapping[str, int] | None = None
) -> tuple[int, str]:
    """Prune the build cache; return the bytes freed and the report. `bounds` are in bytes."""
    query = [("all", "1")] if whole else []
    query += [(name, str(size_bytes)) for name, size_bytes in (bounds or {}).items() if size_bytes]
    query += encode_filters(filters)
    answer = context.client.post("/build/prune", query) or {}
    text = _format_section("Deleted build cache objects", answer.get("CachesDeleted") or [])
    return answer.get("SpaceReclaimed") or 0, text


def _prune(context: Context, flags: Flags, warning: str, act: Callable[[], tuple[int, str]]) -> int:
    """Ask the user unless forced, then call `act` and print what it removed and the space freed."""
    if flags.on("force") or context.confirm(warning):
        size_bytes, text = act()
        context.out(text)
        _print_reclaimed(context, size_bytes)
    return 0


def _preview(context: Context, kinds: list[str], filters: Filters, *, whole: bool = False) -> int:
    """Print what the prunes of these kinds would remove."""
    query = [*(("type", kind) for kind in kinds), ("all-images", "1" if whole else "0")]
    found = context.client.find("/system/prunable", [*query, *encode_filters(filters)])
    if found is None:
        raise Exit(1, "this engine has no --dry-run: it is Docker, or an older Sampan")
    text = "".join(_format_section(f"Would remove {kind}", found[kind]) for kind in kinds)
    context.out(text or f"Would remove no {', no '.join(kinds)}\n")
    return 0


def run_container_prune(context: Context, flags: Flags, _arguments: list[str]) -> int:
    filters = _read_filters(context, flags)
    if flags.on("dry-run"):
        return _preview(context, ["containers"], filters)
    return _prune(context, flags, CONTAINERS_WARNING, lambda: prune_containers(context, filters))


def run_image_prune(context: Context, flags: Flags, _arguments: list[str]) -> int:
    filters, whole = _read_filters(context, flags), flags.on("all")
    if flags.on("dry-run"):
        return _preview(context, ["images"], filters, whole=whole)
    warning = IMAGES_WARNING if whole else DANGLING_WARNING
    return _prune(context, flags, warning, lambda: prune_images(context, filters, whole=whole))


def run_network_prune(context: Context, flags: Flags, _arguments: list[str]) -> int:
    if flags.on("dry-run"):
        return _preview(context, ["networks"], _read_filters(context, flags))
    if not flags.on("force") and not context.confirm(NETWORKS_WARNING):
        return 0
    _, text = prune_networks(context, _read_filters(context, flags))
    context.out(text)
    return 0


def run_volume_prune(context: Context, flags: Flags, _arguments: list[str]) -> int:
    filters = _read_filters(context, flags)
    whole = flags.on("all")
    if whole:
        if "all" in filters:
            raise Exit(1, "conflicting options: cannot specify both --all and --filter all=1")
        filters["all"] = ["true"]
    if flags.on("dry-run"):
        return _preview(context, ["volumes"], filters)
    warning = VOLUMES_WARNING if whole else ANONYMOUS_WARNING
    return _prune(context, flags, warning, lambda: prune_volumes(context, filters))


def run_builder_prune(context: Context, flags: Flags, _arguments: list[str]) -> int:
    check_builder(context, flags)
    filters, whole = flags.filters(), flags.on("all")
    warning = WHOLE_CACHE_WARNING if whole else CACHE_WARNING
    bounds = {name: flags.number(name) for name in CACHE_BOUNDS}
    return _prune(
        context, flags, warning, lambda: prune_cache(context, filters, whole=whole, bounds=bounds)
    )


def _format_system_warning(flags: Flags) -> str:
    """Return the confirmation text that lists what `system prune` will remove."""
    whole = flags.on("all")
    lines = ["all stopped containers", "all networks not used by at least one container"]
    if flags.on("volumes"):
        lines.append("all anonymous volumes not used by at least one container")
    lines.append(
        "all images without at least one container associated to them"
        if whole
        else "all dangling images"
    )
    lines.append("all build cache" if whole else "unused build cache")
    text = "WARNING! This will remove:\n" + "".join(f"  - {line}\n" for line in lines)
    if items := flags.items("filter"):
        text += "\n  Items to be pruned will be filtered with:\n"
        text += "".join(f"  - {item}\n" for item in items)
    return text


def run_system_prune(context: Context, flags: Flags, _arguments: list[str]) -> None:
    filters = _read_filters(context, flags)
    if flags.on("volumes") and "until" in filters:
        raise Exit(1, 'ERROR: The "until" filter is not supported with "--volumes"')
    if flags.on("dry-run"):
        kinds = ["containers", "networks", *(["volumes"] if flags.on("volumes") else []), "images"]
        _preview(context, kinds, filters, whole=flags.on("all"))
        context.out(f"Would remove {'all' if flags.on('all') else 'unused'} build cache\n")
        return
    if not flags.on("force") and not context.confirm(_format_system_warning(flags)):
        return
    whole = flags.on("all")
    steps = [prune_containers(context, filters), prune_networks(context, filters)]
    if flags.on("volumes"):
        steps.append(prune_volumes(context, filters))
    steps.append(prune_images(context, filters, whole=whole))
    steps.append(prune_cache(context, filters, whole=whole))
    for _, text in steps:
        context.out(text)
    _print_reclaimed(context, sum(size for size, _ in steps))


_DRY_RUN = Flag("dry-run", "", "bool", "Only list what would be removed")
_FILTER = Flag("filter", "", "filter", 'Provide filter values (e.g. "label=<key>=<value>")')
_FORCE = Flag("force", "f", "bool", "Do not prompt for confirmation")

CONTAINERS = Command(run_container_prune, "[OPTIONS]", flags=(_DRY_RUN, _FILTER, _FORCE))
NETWORKS = Command(run_network_prune, "[OPTIONS]", flags=(_DRY_RUN, _FILTER, _FORCE))
IMAGES = Command(
    run_image_prune,
    "[OPTIONS]",
    flags=(
        Flag("all", "a", "bool", "Remove all unused images, not just dangling ones"),
        _DRY_RUN,
        _FILTER,
        _FORCE,
    ),
)
VOLUMES = Command(
    run_volume_prune,
    "[OPTIONS]",
    flags=(
        Flag("all", "a", "bool", "Remove all unused volumes, not just anonymous ones"),
        _DRY_RUN,
        _FILTER,
        _FORCE,
    ),
)
BUILD_CACHE = Command(
    run_builder_prune,
    "[OPTIONS]",
    flags=(
        Flag("all", "a", "bool", "Remove all unused build cache, not just dangling ones"),
        _FILTER,
        _FORCE,
        *(*COMMON, TIMEOUT),
        Flag("keep-storage", "", "bytes", "Amount of disk space to keep for cache"),
        Flag("max-used-space", "", "bytes", "Most disk space that the cache may take afterwards"),
        Flag("min-free-space", "", "bytes", "Least disk space that is to be free afterwards"),
        Flag("reserved-space", "", "bytes", "Amount of disk space that is always kept for cache"),
        Flag("verbose", "", "bool", "No effect: what was removed is always told", hidden=True),
    ),
)
SYSTEM = Command(
    run_system_prune,
    "[OPTIONS]",
    flags=(
        Flag("all", "a", "bool", "Remove all unused images not just dangling ones"),
        _DRY_RUN,
        _FILTER,
        _FORCE,
        Flag("volumes", "", "bool", "Prune anonymous volumes"),
    ),
)
