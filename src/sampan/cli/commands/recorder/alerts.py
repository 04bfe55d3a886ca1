"""`alerts add | ls | rm | test | dismiss`."""

import sys

from sampan.cli.command import Command, Exit
from sampan.cli.commands.recorder.status import ask_recorder
from sampan.cli.context import Context
from sampan.cli.output import LIST_FORMAT, Columns, Listing
from sampan.lib.text.flags import Flag, Flags
from sampan.wire.recorder.wording import MAIL_FORM

_FORMS = f"""A URL of an unknown service gets our JSON. Servers of your own are written so:
  Mattermost   https://HOST/hooks/TOKEN
  Gotify       gotifys://HOST/TOKEN
  ntfy         ntfys://HOST/TOPIC
  Uptime Kuma  --heartbeat https://HOST/api/push/TOKEN
  mail         {MAIL_FORM}
"""
_COLUMNS: Columns = {
    "ID": ("ID", lambda one: one["Id"]),
    "Kind": ("KIND", lambda one: one["Kind"]),
    "Address": ("ADDRESS", lambda one: one["Address"]),
    "Waiting": ("WAITING", lambda one: str(one["Waiting"])),
    "Error": ("LAST ERROR", lambda one: one["Error"] or one.get("Refusal", "")),
}


def run_add(context: Context, flags: Flags, urls: list[str]) -> None:
    url = sys.stdin.readline() if urls[0] == "-" else urls[0]
    body = {"URL": url, "Heartbeat": flags.on("heartbeat")}
    added = ask_recorder(context, "POST", "alerts", [], body)
    context.say(added["Id"])
    if added["Kind"] == "webhook":
        context.err(_FORMS)
    if added.get("Warning"):
        context.err(f"Warning: {added['Warning']}\n")
    if (context.client.get("/info").get("Swarm") or {}).get("NodeID"):
        context.err("Add it on the swarm's other nodes too: each reports its own tasks and disks\n")
    context.err(f"Try it: sampan alerts test {added['Id']}\n")


def run_ls(context: Context, flags: Flags, _arguments: list[str]) -> None:
    listing = Listing("*formatter.alertContext", _COLUMNS, tuple(_COLUMNS))
    format_text = "{{.ID}}" if flags.on("quiet") else flags.text("format")
    context.out(listing.text(ask_recorder(context, "GET", "alerts", []), format_text))


def run_rm(context: Context, _flags: Flags, names: list[str]) -> None:
    for name in names:
        ask_recorder(context, "DELETE", "alerts", [("id", name)])
        context.say(name)


def run_test(context: Context, _flags: Flags, names: list[str]) -> int:
    tried = ask_recorder(context, "POST", "alerts/test", [("id", name) for name in names])
    if not tried:
        raise Exit(1, "there is no receiver: add one with `sampan alerts add URL`")
    for one in tried:
        result = f"failed: {one['Error']}" if one["Error"] else "delivered"
        context.say(f"{one['Id']}  {one['Address']}  {result}")
    if any(receiver["Error"] and receiver["Kind"] == "webhook" for receiver in tried):
        context.err(_FORMS)
    return int(any(one["Error"] for one in tried))


def run_dismiss(context: Context, _flags: Flags, words: list[str]) -> None:
    fact = ask_recorder(context, "POST", "alerts/dismiss", [("name", " ".join(words))])
    context.say(f"The problem of {fact['Subject']} is put away until it happens again.")


ADD = Command(
    run_add,
    "[OPTIONS] URL",
    flags=(Flag("--heartbeat", "Call the URL every 45 seconds instead, as a sign of life"),),
    description="Send alerts to a URL, which `-` reads from standard input.\n"
    "Paste the URL that Discord, Slack, Teams, Google Chat or ntfy.sh hands out.\n"
    "Other http and https URLs get a POST of JSON; all others (mailto, tgram, ...) need Apprise.",
)
LS = Command(
    run_ls,
    "[OPTIONS]",
    flags=(
        LIST_FORMAT,
        Flag("-q, --quiet", "Only display ids"),
    ),
)
RM = Command(run_rm, "ID|URL [ID|URL...]")
TEST = Command(run_test, "[ID]")
DISMISS = Command(
    run_dismiss,
    "NAME [NAME...]",
    description="Put a problem away until it happens again: `status` no longer shows it, and no\n"
    "reminder comes. The words are its name as `status` prints it: shop/web, or the backup.",
)
