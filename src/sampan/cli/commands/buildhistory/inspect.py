"""`buildx history inspect`, and `buildx history inspect attachment`."""

from sampan.cli.command import PROGRAM, Command, Exit
from sampan.cli.commands.buildhistory.attachments import get_attachment, read_blob
from sampan.cli.commands.buildhistory.document import drop_empty, make_inspect_document
from sampan.cli.commands.buildhistory.records import format_duration, get_record
from sampan.cli.commands.buildx.common import COMMON_FLAGS, check_builder
from sampan.cli.context import Context
from sampan.cli.type_hints import Document, Iterator, Sequence
from sampan.client.buildkit.calls import CONTROL_PREFIX, stream_grpc
from sampan.lib.jsontext import encode_indented
from sampan.lib.text.flags import Flag, Flags
from sampan.wire.buildkit.common import Status
from sampan.wire.buildkit.control import StatusRequest, StatusResponse
from sampan.wire.buildkit.history import HistoryRecord
from sampan.wire.buildkit.protobuf import decode

_TAB_WIDTH = 8
_SUMMARY_TITLES = {
    "Name": "Name",
    "Ref": "Ref",
    "Context": "Context",
    "Dockerfile": "Dockerfile",
    "VCSRepository": "VCS Repository",
    "VCSRevision": "VCS Revision",
    "Target": "Target",
    "Platform": "Platforms",
    "KeepGitDir": "Keep Git Dir",
}
_CONFIG_TITLES = {
    "Network": "Network",
    "Hostname": "Hostname",
    "ExtraHosts": "Extra Hosts",
    "CgroupParent": "Cgroup Parent",
    "ImageResolveMode": "Image Resolve Mode",
    "MultiPlatform": "Multi-Platform",
    "NoCache": "No Cache",
    "NoCacheFilter": "No Cache Filter",
    "ShmSize": "Shm Size",
    "Ulimit": "Resource Limits",
    "Memory": "Memory",
    "MemorySwap": "Memory Swap",
    "CPUShares": "CPU Shares",
    "CPUPeriod": "CPU Period",
    "CPUQuota": "CPU Quota",
    "CPUSetCPUs": "CPUSet CPUs",
    "CPUSetMems": "CPUSet Mems",
    "CacheMountNS": "Cache Mount Namespace",
    "DockerfileCheckConfig": "Dockerfile Check Config",
    "SourceDateEpoch": "Source Date Epoch",
    "SandboxHostname": "Sandbox Hostname",
}


def run_buildx_history_inspect(context: Context, flags: Flags, names: list[str]) -> None:
    """Print a build record, by default the newest, as text, as JSON or with a template.

    The text form also shows a failed step's log, and the command that prints the logs. Raises Exit
    if there is no such record.
    """
    check_builder(context, flags)
    record = get_record(context, *names)
    document = make_inspect_document(context, record)
    format_text = flags.get_text("format")
    if format_text == "json":
        context.out(encode_indented(drop_empty(document), "  ") + "\n")
    elif format_text not in {"", "pretty"}:
        from sampan.cli.output import render_document

        context.out(render_document(document, format_text, "inspect") + "\n")
    else:
        displayed = {**document, "Ref": ""} if names else document
        context.out("".join(_format_record(displayed)) + _format_failure(context, record))
        context.out(f"Print build logs: {PROGRAM} buildx history logs {record.Ref}\n")


def _tabulate(rows: Sequence[tuple[str, ...]]) -> str:
    """Format rows as columns that are aligned with tabs."""
    last = len(rows[0]) - 1 if rows else 0
    widths = [
        (max(len(row[column]) for row in rows) // _TAB_WIDTH + 1) * _TAB_WIDTH
        for column in range(last)
    ]
    return "".join(
        "".join(
            cell + "\t" * -(-(width - len(cell)) // _TAB_WIDTH)
            for cell, width in zip(row, widths, strict=False)
        )
        + f"{row[-1]}\n"
        for row in rows
    )


def _format_value(value: object) -> str:
    """Format a value for display: a list joined by commas, a boolean in lower case."""
    if isinstance(value, list):
        return ", ".join(map(str, value))
    return str(value).lower() if isinstance(value, bool) else str(value)


def _pick_rows(document: Document, titles: dict[str, str]) -> list[tuple[str, str]]:
    """Return (title, value) rows for the non-empty fields that have an entry in `titles`."""
    return [
        (f"{title}:", _format_value(document[name]))
        for name, title in titles.items()
        if document[name]
    ]


def _format_record(document: Document) -> Iterator[str]:
    """Yield the sections of `history inspect`'s readable text for a build.

    The sections are summary, named contexts, outcome, configuration, build arguments, labels,
    materials and attachments. Empty fields and tables are omitted.
    """
    yield _tabulate(_pick_rows(document, _SUMMARY_TITLES)) + "\n"
    yield _format_pairs("NAMED CONTEXT", document["NamedContexts"])
    yield _tabulate(list(_list_outcome_rows(document))) + "\n"
    config = document["Config"]
    raw_rows = [(f"{setting['Name']}:", setting["Value"]) for setting in config["RestRaw"]]
    yield _tabulate(_pick_rows(config, _CONFIG_TITLES) + raw_rows) + "\n"
    yield _format_pairs("BUILD ARG", document["BuildArgs"])
    yield _format_pairs("LABEL", document["Labels"])
    if document["Materials"]:
        rows = [
            (material["URI"], _format_value(material["Digests"]))
            for material in document["Materials"]
        ]
        yield f"Materials:\n{_tabulate([('URI', 'DIGEST'), *rows])}\n"
    if document["Attachments"]:
        heading = ("DIGEST", "PLATFORM", "TYPE")
        lines = [
            (attachment["Digest"], attachment["Platform"], attachment["Type"])
            for attachment in document["Attachments"]
        ]
        yield f"Attachments:\n{_tabulate([heading, *lines])}\n"


def _list_outcome_rows(document: Document) -> Iterator[tuple[str, str]]:
    """Yield (title, value) rows for a build's start, duration, outcome and steps.

    Only a failed or canceled build has an outcome row. The steps read `3/5 (40% cached)`.
    """
    yield "Started:", document["StartedAt"][:19].replace("T", " ")
    running = " (running)" if document["Status"] == "running" else ""
    yield "Duration:", format_duration(document["Duration"]) + running
    if document["Status"] == "failed":
        yield "Error:", document["Error"]["Message"]
    elif document["Status"] == "canceled":
        yield "Status:", "Canceled"
    done = document["NumCompletedSteps"]
    total = document["NumTotalSteps"]
    cached = document["NumCachedSteps"] / total * 100 if total else 0
    yield "Build Steps:", f"{done}/{total} ({cached:.0f}% cached)"


def _format_pairs(title: str, pairs: list[dict[str, str]]) -> str:
    """Format names and values as a table headed `title`; return "" if there are none."""
    rows = [(pair["Name"], pair["Value"]) for pair in pairs]
    return _tabulate([(title, "VALUE"), *rows]) + "\n" if rows else ""


def _format_failure(context: Context, record: HistoryRecord) -> str:
    """Return the failed step's last lines and the Dockerfile around it, or "".

    Fetches the error and the build's log from the engine.
    """
    if record.externalError is None:
        return ""
    from sampan.cli.building.summary import render_failure
    from sampan.cli.building.trace import Trace

    status = decode(Status, read_blob(context, record.externalError.digest))
    trace = Trace()
    request = StatusRequest(record.Ref)
    stream_grpc(context.client, f"{CONTROL_PREFIX}Status", request, StatusResponse, trace.add)
    return render_failure(trace, status) + "\n"


def run_buildx_history_inspect_attachment(
    context: Context, flags: Flags, arguments: list[str]
) -> None:
    """Print a build's attachment, chosen by its digest or else by --type.

    Raises Exit if neither is given, or if the record or the type is not found.
    """
    check_builder(context, flags)
    kind = flags.get_text("type")
    if len(arguments) < 2 and not kind:
        raise Exit(1, "ERROR: at least one of --type or DIGEST must be specified")
    record = get_record(context, *arguments[:1])
    digest = arguments[1] if len(arguments) > 1 else get_attachment(record, kind).digest
    context.out(read_blob(context, digest).decode("utf-8", "replace"))


INSPECT = Command(
    run_buildx_history_inspect,
    "[OPTIONS] [REF]",
    flags=(
        *COMMON_FLAGS,
        Flag("--format string", "Format output: pretty, json, or a Go template"),
    ),
)
ATTACHMENT = Command(
    run_buildx_history_inspect_attachment,
    "[OPTIONS] [REF [DIGEST]]",
    flags=(*COMMON_FLAGS, Flag("--type string", "Type of attachment: provenance, sbom or its URL")),
)
