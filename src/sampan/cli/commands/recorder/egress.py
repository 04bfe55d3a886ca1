"""`sampan egress`: where a container or a service has connected, and the label to paste."""

from sampan.cli.command import Command
from sampan.cli.commands.recorder.status import (
    call_recorder,
    make_directory_query,
    print_if_formatted,
)
from sampan.cli.context import Context
from sampan.cli.human import format_age
from sampan.cli.screen.fitted_tables import format_fitted_table
from sampan.lib.text.flags import Flag, Flags
from sampan.wire.extensions.features import EGRESS_ALLOWLISTS
from sampan.wire.extensions.labels import EGRESS

_MODE_TEXTS = {
    "audit": "is in audit mode, so nothing is blocked.",
    "enforced": "has this egress allowlist:",
    "unenforced": "is unrestricted until it is restarted, because an earlier version started it.",
    "unrestricted": "has no egress allowlist. "
    f"To record its connections, add the label {EGRESS}=audit.",
    "removed": "has no container on this engine.",
}


def run_egress(context: Context, flags: Flags, names: list[str]) -> None:
    context.client.require(EGRESS_ALLOWLISTS, "egress")
    report = call_recorder(context, "GET", "egress", [("name", names[0]), *make_directory_query()])
    if print_if_formatted(context, flags, report):
        return
    rows = [
        [seen["Destination"], seen["Status"], format_age(seen["LastSeen"])]
        for seen in report["Destinations"]
    ]
    if rows:
        context.out(format_fitted_table([["DESTINATION", "STATUS", "LAST SEEN"], *rows]))
    elif report["Mode"] in {"audit", "enforced"}:
        context.println("No destination has been recorded yet.")
    if report["IsTruncated"]:
        context.println(f"Only the latest {len(rows)} destinations are retained.")
    if report["IsSwarmService"]:
        context.println("Each node records its own tasks, so run this command on the others too.")
    advice = " Review this list, then set:" if report["Suggestion"] else ""
    context.println(f"{report['Subject']} {_MODE_TEXTS[report['Mode']]}{advice}")
    if value := report["Suggestion"] or report["Allowlist"]:
        context.println(f'  {EGRESS}: "{" ".join(value.split())}"')


EGRESS_COMMAND = Command(
    run_egress, "NAME", flags=(Flag("--format string", "Format output: json, or a Go template"),)
)
