"""`alerts add | ls | rm | test | dismiss`."""

import sys

from sampan.cli.command import Command, Exit
from sampan.cli.commands.recorder.status import call_recorder
from sampan.cli.context import Context
from sampan.cli.output import LIST_FORMAT, Columns
from sampan.cli.screen.fitted_tables import FittedListing
from sampan.lib.text.flags import Flag, Flags
from sampan.wire.recorder.formatting import EMAIL_URL_EXAMPLE

_URL_FORMATS_HELP = f"""\
An unrecognized URL receives Sampan's JSON format. For self-hosted services, use:
  Mattermost   https://HOST/hooks/TOKEN
  Gotify       gotifys://HOST/TOKEN
  ntfy         ntfys://HOST/TOPIC
  Uptime Kuma  --heartbeat https://HOST/api/push/TOKEN
  email        {EMAIL_URL_EXAMPLE}
"""
_COLUMNS: Columns = {
    "ID": ("ID", lambda receiver: receiver["Id"]),
    "Kind": ("KIND", lambda receiver: receiver["Kind"]),
    "Address": ("ADDRESS", lambda receiver: receiver["Address"]),
    "Waiting": ("WAITING", lambda receiver: str(receiver["Waiting"])),
    "Error": ("LAST ERROR", lambda receiver: receiver["Error"] or receiver.get("Refusal", "")),
}


def run_add(context: Context, flags: Flags, urls: list[str]) -> None:
    """Add an alert receiver and print its ID. "-" reads the URL from stdin.

    Stderr gets the URL formats for a generic webhook, the engine's warning, a reminder about the
    other nodes of a swarm, and the command to test the receiver.
    """
    url = sys.stdin.readline() if urls[0] == "-" else urls[0]
    body = {"URL": url, "Heartbeat": flags.get_bool("heartbeat")}
    receiver = call_recorder(context, "POST", "alerts", [], body)
    context.println(receiver["Id"])
    if receiver["Kind"] == "webhook":
        context.err(_URL_FORMATS_HELP)
    if receiver.get("Warning"):
        context.err(f"Warning: {receiver['Warning']}\n")
    if (context.client.get("/info").get("Swarm") or {}).get("NodeID"):
        context.err("Add it on the swarm's other nodes too: each reports its own tasks and disks\n")
    context.err(f"Test it: sampan alerts test {receiver['Id']}\n")


def run_ls(context: Context, flags: Flags, _arguments: list[str]) -> None:
    """List the alert receivers with their queued messages and last error; --quiet prints IDs."""
    listing = FittedListing("*formatter.alertContext", _COLUMNS, tuple(_COLUMNS))
    format_text = "{{.ID}}" if flags.get_bool("quiet") else flags.get_text("format")
    context.out(listing.render(call_recorder(context, "GET", "alerts", []), format_text))


def run_rm(context: Context, _flags: Flags, names: list[str]) -> None:
    """Remove receivers by ID or URL and print each name; the first failure is raised."""
    for name in names:
        call_recorder(context, "DELETE", "alerts", [("id", name)])
        context.println(name)


def run_test(context: Context, _flags: Flags, names: list[str]) -> int:
    """Send a test alert to one receiver or to all, and return 1 if any delivery fails.

    Prints each result, and the URL formats if a generic webhook fails. Raises Exit if no receiver
    is configured.
    """
    results = call_recorder(context, "POST", "alerts/test", [("id", name) for name in names])
    if not results:
        raise Exit(1, "no receiver is configured: add one with `sampan alerts add URL`")
    for receiver in results:
        result = f"failed: {receiver['Error']}" if receiver["Error"] else "delivered"
        context.println(f"{receiver['Id']}  {receiver['Address']}  {result}")
    if any(receiver["Error"] and receiver["Kind"] == "webhook" for receiver in results):
        context.err(_URL_FORMATS_HELP)
    return int(any(receiver["Error"] for receiver in results))


def run_dismiss(context: Context, _flags: Flags, args: list[str]) -> None:
    """Dismiss the problem named by the arguments joined with spaces, and confirm it."""
    fact = call_recorder(context, "POST", "alerts/dismiss", [("name", " ".join(args))])
    context.println(f"Dismissed the problem with {fact['Subject']} until it happens again.")


ADD = Command(
    run_add,
    "[OPTIONS] URL",
    flags=(Flag("--heartbeat", "Call the URL every 45 seconds instead, as a heartbeat"),),
    description="Send alerts to a URL. Use `-` to read the URL from standard input.\n"
    "Paste the webhook URL from Discord, Slack, Teams, Google Chat or ntfy.sh.\n"
    "Other http and https URLs receive a JSON POST; all others (mailto, tgram, ...) need Apprise.",
)
LS = Command(
    run_ls,
    "[OPTIONS]",
    flags=(
        LIST_FORMAT,
        Flag("-q, --quiet", "Only display IDs"),
    ),
)
RM = Command(run_rm, "ID|URL [ID|URL...]")
TEST = Command(run_test, "[ID]")
DISMISS = Command(
    run_dismiss,
    "NAME [NAME...]",
    description="Dismiss a problem until it happens again: `status` no longer shows it, and no\n"
    "reminders are sent. Use the name that `status` prints, such as shop/web or the backup.",
)
