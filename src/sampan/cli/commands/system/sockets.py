"""`socket create|ls|rm`: restricted API sockets for host processes."""

from sampan.cli.batch import for_each
from sampan.cli.command import Command, Exit
from sampan.cli.context import Context
from sampan.cli.output import LIST_FORMAT
from sampan.cli.screen.fitted_tables import FittedListing
from sampan.cli.type_hints import Any
from sampan.client.exchange import quote
from sampan.lib.text.flags import Flag, Flags
from sampan.wire.extensions.features import RESTRICTED_SOCKETS

_SOCKETS_PATH = "/sampan/sockets"
_COLUMNS: dict[str, Any] = {
    "Name": ("NAME", lambda item: item["Name"]),
    "Level": ("LEVEL", lambda item: item["Level"]),
    "Group": ("GROUP", lambda item: item.get("Group", "")),
    "Path": ("PATH", lambda item: item["Path"]),
}


def run_create(context: Context, flags: Flags, names: list[str]) -> None:
    """Create a restricted socket and print its path.

    Raises Exit without --for, and EngineTooOld if the engine has no restricted sockets.
    """
    if not flags.get_text("for"):
        raise Exit(1, "specify the access level: --for discover, watch, restart or diagnose")
    context.client.require(RESTRICTED_SOCKETS, "socket create")
    body = {"Name": names[0], "Level": flags.get_text("for"), "Group": flags.get_text("group")}
    context.out(f"{context.client.post(_SOCKETS_PATH, body=body)['Path']}\n")


def run_ls(context: Context, flags: Flags, _arguments: list[str]) -> None:
    """List the restricted sockets; --quiet prints names. Raises EngineTooOld if unsupported."""
    context.client.require(RESTRICTED_SOCKETS, "socket ls")
    format_text = "{{.Name}}" if flags.get_bool("quiet") else flags.get_text("format")
    listing = FittedListing("*formatter.socketContext", _COLUMNS, tuple(_COLUMNS))
    context.out(listing.render(context.client.get(_SOCKETS_PATH), format_text))


def run_rm(context: Context, _flags: Flags, names: list[str]) -> int:
    """Remove restricted sockets, print each name or error, and return 1 if any removal fails.

    Raises EngineTooOld if the engine has no restricted sockets.
    """
    context.client.require(RESTRICTED_SOCKETS, "socket rm")
    return for_each(
        context, names, lambda name: context.client.delete(f"{_SOCKETS_PATH}/{quote(name)}")
    )


CREATE = Command(
    run_create,
    "[OPTIONS] NAME",
    flags=(
        Flag("--for string", "Access level: discover, watch, restart or diagnose"),
        Flag("--group string", "Group that may use it (default: the main socket's group)"),
    ),
)
LS = Command(
    run_ls,
    "[OPTIONS]",
    flags=(
        LIST_FORMAT,
        Flag("-q, --quiet", "Only display names"),
    ),
)
RM = Command(run_rm, "NAME [NAME...]")
