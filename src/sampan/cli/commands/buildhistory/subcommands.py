"""`buildx history ls|rm|logs`."""

import sys

from sampan.cli.building.local_refs import format_build_name, load_local_paths, remove_local_paths
from sampan.cli.command import Command, Exit
from sampan.cli.commands.buildhistory.records import (
    format_duration,
    get_record,
    get_repository,
    get_status,
    list_records,
    measure_duration_ns,
    parse_filter,
    to_nanoseconds,
)
from sampan.cli.commands.buildx.common import COMMON_FLAGS, check_builder
from sampan.cli.context import Context
from sampan.cli.human import format_age
from sampan.cli.output import Listing
from sampan.cli.type_hints import Any
from sampan.client.buildkit.calls import CONTROL_PREFIX, call_grpc, stream_grpc
from sampan.lib.go.gotime import format_ns
from sampan.lib.jsontext import encode
from sampan.lib.text.flags import Flag, Flags
from sampan.lib.units import NANOS
from sampan.rpc.calls import CallFailed
from sampan.wire.buildkit.common import Empty
from sampan.wire.buildkit.control import StatusRequest, StatusResponse
from sampan.wire.buildkit.history import HistoryRecord, HistoryUpdate

_NAME_WIDTH = 36
_STATUS_NAMES = {"running": "Running", "completed": "Completed"}


def run_buildx_history_ls(context: Context, flags: Flags, _arguments: list[str]) -> None:
    """List the build records that match all filters: running ones first, then newest first.

    --local keeps the builds of the current git repository. `--format json` prints one object per
    line.
    """
    check_builder(context, flags)
    filters = [parse_filter(text) for text in flags.get_list("filter")]
    if flags.get_bool("local"):
        source = _get_git_remote_url()
        filters.append(lambda record: get_repository(record) == source)
    records = [
        record for record in list_records(context) if all(matches(record) for matches in filters)
    ]
    records.sort(key=lambda record: record.CompletedAt is not None)
    format_text = flags.get_text("format")
    if format_text == "json":
        context.out(
            "".join(
                f"{encode(_describe_record(context, record), sort_keys=True)}\n"
                for record in records
            )
        )
        return
    is_table = format_text in {"", "table"} or format_text.startswith("table ")
    listing = _make_listing(context, no_trunc=flags.get_bool("no-trunc") or not is_table)
    context.out(listing.render(records, format_text))


def _format_record_name(context: Context, record: HistoryRecord) -> str:
    """Return a past build's display name."""
    return format_build_name(record.FrontendAttrs, *load_local_paths(context, record.Ref))


def _make_listing(context: Context, *, no_trunc: bool) -> Listing:
    """Define the table of `buildx history ls`; `no_trunc` disables the truncation of names.

    A running build's duration ends in `+`, and a canceled build has the status Error.
    """

    def name(record: HistoryRecord) -> str:
        record_name = _format_record_name(context, record)
        return (
            record_name
            if no_trunc or len(record_name) <= _NAME_WIDTH
            else f"..{record_name[2 - _NAME_WIDTH :]}"
        )

    def duration(record: HistoryRecord) -> str:
        return format_duration(measure_duration_ns(record)) + ("" if record.CompletedAt else "+")

    columns: dict[str, Any] = {
        "Ref": ("BUILD ID", lambda record: record.Ref),
        "Name": ("NAME", name),
        "Status": ("STATUS", lambda record: _STATUS_NAMES.get(get_status(record), "Error")),
        "CreatedAt": (
            "CREATED AT",
            lambda record: format_age(to_nanoseconds(record.CreatedAt) // NANOS),
        ),
        "Duration": ("DURATION", duration),
        "FullRef": ("", lambda record: f"default/default/{record.Ref}"),
        "Link": ("", lambda _: ""),  # in buildx, a link to Docker Desktop
    }
    return Listing("*history.lsContext", columns, tuple(columns)[:5])


def _describe_record(context: Context, record: HistoryRecord) -> dict[str, object]:
    """Return a build's summary for `buildx history ls --format json`.

    The keys are `ref`, `name`, `status`, `created_at`, the three step counts and, if it has ended,
    `completed_at`.
    """
    row: dict[str, object] = {
        "ref": f"default/default/{record.Ref}",
        "name": _format_record_name(context, record),
        "status": _STATUS_NAMES.get(get_status(record), "Error"),
        "created_at": format_ns(to_nanoseconds(record.CreatedAt)),
        "total_steps": record.numTotalSteps,
        "completed_steps": record.numCompletedSteps,
        "cached_steps": record.numCachedSteps,
    }
    if record.CompletedAt is not None:
        row["completed_at"] = format_ns(to_nanoseconds(record.CompletedAt))
    return row


def _get_git_remote_url() -> str:
    """Return the remote URL of the current git repository, without credentials.

    Raises Exit if git is not installed, or if there is no `origin` or `upstream` remote.
    """
    import subprocess

    from sampan.lib.web.url_secrets import redact_credentials

    for args in (["remote", "get-url", "origin"], ["remote", "get-url", "upstream"]):
        try:
            result = subprocess.run(["git", *args], capture_output=True, text=True, check=False)
        except OSError as error:
            raise Exit(1, "ERROR: --local requires git to be installed") from error
        if result.returncode == 0:
            return redact_credentials(result.stdout.strip())
    raise Exit(
        1, "ERROR: --local requires the current directory to be in a git repository with a remote"
    )


def run_buildx_history_rm(context: Context, flags: Flags, names: list[str]) -> int:
    """Delete build records and their local references. Return 1 if any deletion fails.

    Prints only errors, and continues after them. --all covers only completed builds. Raises Exit
    unless either --all or references are given.
    """
    check_builder(context, flags)
    if bool(names) == flags.get_bool("all"):
        raise Exit(1, "ERROR: rm requires either --all or at least one argument")

    status = 0
    for name in names or [record.Ref for record in list_records(context, completed_only=True)]:
        reference = name.rpartition("/")[2]
        request = HistoryUpdate(Ref=reference, Delete=True)
        try:
            call_grpc(context.client, f"{CONTROL_PREFIX}UpdateBuildHistory", request, Empty)
        except CallFailed as error:
            context.err(f"ERROR: {error.message}\n")
            status = 1
        remove_local_paths(context, reference)
    return status


def run_buildx_history_logs(context: Context, flags: Flags, names: list[str]) -> None:
    """Replay a build's progress on stderr, by default the newest; follow it while it runs."""
    from sampan.cli.building.run import choose_progress_mode, make_display
    from sampan.cli.building.trace import Trace

    check_builder(context, flags)
    record = get_record(context, *names)
    trace = Trace()
    display = make_display(
        choose_progress_mode(context, flags), trace, sys.stderr, context.environment
    )

    def on_status(update: StatusResponse) -> None:
        display.update(update, trace.add(update))

    stream_grpc(
        context.client,
        f"{CONTROL_PREFIX}Status",
        StatusRequest(record.Ref),
        StatusResponse,
        on_status,
    )
    display.finish("FAILED" if record.error else "FINISHED")


LS = Command(
    run_buildx_history_ls,
    "[OPTIONS]",
    flags=(
        *COMMON_FLAGS,
        Flag("--filter list", "Filter by ref, repository, status, startedAt, duration, ..."),
        Flag("--format string", "Format output: table, json, or a Go template"),
        Flag("--local", "Only list builds of the current git repository"),
        Flag("--no-trunc", "Don't truncate output"),
    ),
)
RM = Command(
    run_buildx_history_rm,
    "[OPTIONS] [REF...]",
    flags=(*COMMON_FLAGS, Flag("--all", "Remove all build records")),
)
LOGS = Command(
    run_buildx_history_logs,
    "[OPTIONS] [REF]",
    flags=(
        *COMMON_FLAGS,
        Flag("--progress string", "Display: plain, tty or rawjson", default="plain"),
    ),
)
