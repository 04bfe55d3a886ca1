"""`buildx du`: the records of the build cache, as a table or (`--verbose`) one block each."""

from sampan.cli.command import Command
from sampan.cli.commands.buildx.common import COMMON_FLAGS, TIMEOUT_FLAG, check_builder
from sampan.cli.context import Context
from sampan.cli.human import format_age
from sampan.cli.output import Listing
from sampan.cli.type_hints import Any
from sampan.lib.go.gotime import format_ns, parse_ns
from sampan.lib.text.flags import Flag, Flags
from sampan.lib.units import NANOS, format_human_size

CacheRecordJson = dict[str, Any]


_PARTIAL_MATCH_FILTERS = frozenset({"id"})  # filters that accept a partial value


def run_buildx_du(context: Context, flags: Flags, _arguments: list[str]) -> None:
    """Print the build cache's records that match --filter, then their totals.

    --verbose prints a block for each record instead of a table. --format omits the totals, unless
    --verbose is given.
    """
    check_builder(context, flags)
    items = _list_filtered(context, flags) if flags.get_list("filter") else _list_records(context)
    if flags.get_bool("verbose"):
        context.out("".join(_format_verbose(item) for item in items))
    else:
        columns = _make_columns()
        listing = Listing("*commands.duContext", columns, tuple(columns)[:4])
        context.out(listing.render(items, flags.get_text("format")))
    if flags.get_bool("verbose") or not flags.get_text("format"):
        context.out(_format_totals(items))


def _list_records(context: Context) -> list[CacheRecordJson]:
    """Fetch the build cache's records from the engine."""
    usage = context.client.get("/system/df", [("type", "build-cache")])
    items: list[CacheRecordJson] = usage.get("BuildCache") or []
    return items


def _list_filtered(context: Context, flags: Flags) -> list[CacheRecordJson]:
    """Return the cache records that match `--filter`, which the engine evaluates.

    The records have the keys of `/system/df`. The `id` filter matches partially; all others
    exactly.
    """
    from sampan.client.buildkit.calls import CONTROL_PREFIX, call_grpc
    from sampan.wire.buildkit.control import DiskUsageRequest, DiskUsageResponse

    terms = []
    for text in flags.get_list("filter"):
        name, _, value = text.partition("=")
        terms.append(f"{name}{'~=' if name in _PARTIAL_MATCH_FILTERS else '=='}{value}")
    responses = call_grpc(
        context.client, f"{CONTROL_PREFIX}DiskUsage", DiskUsageRequest(terms), DiskUsageResponse
    )
    return [
        {
            "ID": record.ID,
            "Parents": record.Parents,
            "Type": record.RecordType,
            "Description": record.Description,
            "InUse": record.InUse,
            "Shared": record.Shared,
            "Size": record.Size,
            "CreatedAt": _format_time(record.CreatedAt),
            "LastUsedAt": _format_time(record.LastUsedAt),
            "UsageCount": record.UsageCount,
        }
        for response in responses
        for record in response.record
    ]


def _format_time(timestamp: Any) -> str:
    """Format a protobuf timestamp as RFC 3339; None gives ""."""
    return format_ns(timestamp.seconds * NANOS + timestamp.nanos) if timestamp is not None else ""


def _format_last_used(item: CacheRecordJson) -> str:
    """Return how long ago the record was last used, or "" if never."""
    last_used = item.get("LastUsedAt")
    return format_age(parse_ns(last_used) // NANOS) if last_used else ""


def _make_columns() -> dict[str, Any]:
    """Define the columns of `buildx du`, each as a heading and a cell function."""
    return {
        "ID": ("ID", lambda item: item["ID"]),
        "Reclaimable": ("RECLAIMABLE", lambda item: str(not item.get("InUse")).lower()),
        "Size": (
            "SIZE",
            lambda item: format_human_size(item["Size"]) + ("*" if item.get("Shared") else ""),
        ),
        "LastUsedSince": ("LAST ACCESSED", _format_last_used),
        "Type": ("TYPE", lambda item: item["Type"]),
        "Description": ("DESCRIPTION", lambda item: item.get("Description", "")),
        "Shared": ("SHARED", lambda item: str(bool(item.get("Shared"))).lower()),
    }


def _format_verbose(item: CacheRecordJson) -> str:
    """Format a build cache record as a block of lines for `buildx du --verbose`."""
    parents = "".join(f" - {parent}\n" for parent in item.get("Parents") or ())
    created = item.get("CreatedAt", "").replace("T", " ").replace("Z", " +0000 UTC")
    fields = {
        "Created at": created,
        "Mutable": "false",
        "Reclaimable": str(not item.get("InUse")).lower(),
        "Shared": str(bool(item.get("Shared"))).lower(),
        "Size": format_human_size(item["Size"]),
        "Description": item.get("Description", ""),
        "Usage count": item.get("UsageCount", 0),
        "Last used": _format_last_used(item),
        "Type": item["Type"],
    }
    lines = "".join(f"{name + ':':<14}{value}\n" for name, value in fields.items() if value != "")
    return f"{'ID:':<14}{item['ID']}\n" + (f"Parents:\n{parents}" if parents else "") + lines + "\n"


def _format_totals(items: list[CacheRecordJson]) -> str:
    """Format the build cache's shared, private, reclaimable and total sizes.

    Shared and private are omitted if nothing is shared.
    """
    shared = sum(item["Size"] for item in items if item.get("Shared"))
    reclaimable = sum(item["Size"] for item in items if not item.get("InUse"))
    total = sum(item["Size"] for item in items)
    breakdown = (
        f"Shared:\t\t{format_human_size(shared)}\nPrivate:\t{format_human_size(total - shared)}\n"
    )
    totals = (
        f"Reclaimable:\t{format_human_size(reclaimable)}\nTotal:\t\t{format_human_size(total)}\n"
    )
    return (breakdown if shared else "") + totals


DU = Command(
    run_buildx_du,
    "[OPTIONS]",
    flags=(
        *(*COMMON_FLAGS, TIMEOUT_FLAG),
        Flag("--filter filter", "Provide filter values (type=regular)"),
        Flag("--format string", "Format output: table, json, or a Go template"),
        Flag("--verbose", "Provide a more verbose output"),
    ),
)
