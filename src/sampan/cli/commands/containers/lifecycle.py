"""Container lifecycle subcommands: stop, kill, restart, pause, rm, rename and wait."""

from _collections_abc import Callable

from sampan.cli.batch import for_each
from sampan.cli.command import Command, Exit
from sampan.cli.context import Context
from sampan.client.errors import EngineError
from sampan.client.exchange import quote
from sampan.lib.text.flags import Flag, Flags

CONTAINERS_USAGE = "[OPTIONS] CONTAINER [CONTAINER...]"


def container_path(name: str, suffix: str = "") -> str:
    """Return the API path of a container, followed by `suffix`, such as "/stop"."""
    return f"/containers/{quote(name.strip().strip('/'))}{suffix}"


def _make_post_handler(
    suffix: str, *, parallel: bool = False
) -> Callable[[Context, Flags, list[str]], int]:
    """Return a handler that POSTs `suffix` for each container, passing --signal and --timeout.

    The handler prints each name or error, and returns 1 if any request fails. It raises Exit if
    both --timeout and --time are set.
    """

    def run(context: Context, flags: Flags, names: list[str]) -> int:
        if flags.is_set("timeout") and flags.is_set("time"):
            raise Exit(1, "conflicting options: cannot specify both --timeout and --time")
        query = [("signal", flags.get_text("signal"))] if flags.get_text("signal") else []
        query += [
            ("t", str(flags.get_int(flag_name)))
            for flag_name in ("timeout", "time")
            if flags.is_set(flag_name)
        ]

        def post(name: str) -> object:
            return context.client.post(container_path(name, suffix), query)

        return for_each(context, names, post, parallel=parallel)

    return run


def run_rm(context: Context, flags: Flags, names: list[str]) -> int:
    """Remove the containers, and return 1 if any removal fails. --force ignores missing ones.

    Prints each removed name, and each error.
    """
    force = flags.get_bool("force")
    query = [
        (parameter, "1")
        for parameter, flag in (("force", "force"), ("link", "link"), ("v", "volumes"))
        if flags.get_bool(flag)
    ]
    status = 0
    for name in names:
        try:
            context.client.delete(container_path(name), query)
        except EngineError as error:
            if not (force and error.status == 404):
                context.err(error.message + "\n")
                status = 1
        else:
            context.println(name)
    return status


def run_rename(context: Context, _flags: Flags, names: list[str]) -> int:
    """Rename a container silently; print an engine error and return 1 on failure."""
    old, new = names
    try:
        context.client.post(container_path(old, "/rename"), [("name", new)])
    except EngineError as error:
        context.err(f"{error.message}\nError: failed to rename container named {old}\n")
        return 1
    return 0


def run_wait(context: Context, _flags: Flags, names: list[str]) -> int:
    """Wait for each container to stop and print its exit code; return 1 if any wait fails."""

    def wait(name: str) -> str:
        return str(context.client.post(container_path(name, "/wait"))["StatusCode"])

    return for_each(context, names, wait)


_SIGNAL_FLAG = Flag("-s, --signal string", "Signal to send to the container")
_STOP_FLAGS = (
    _SIGNAL_FLAG,
    Flag("-t, --timeout int", "Seconds to wait before killing the container"),
    Flag("--time int", "Deprecated alias of --timeout", hidden=True),
)

STOP = Command(_make_post_handler("/stop", parallel=True), CONTAINERS_USAGE, flags=_STOP_FLAGS)
RESTART = Command(
    _make_post_handler("/restart", parallel=True), CONTAINERS_USAGE, flags=_STOP_FLAGS
)
KILL = Command(_make_post_handler("/kill"), CONTAINERS_USAGE, flags=(_SIGNAL_FLAG,))
PAUSE = Command(_make_post_handler("/pause"), "CONTAINER [CONTAINER...]")
UNPAUSE = Command(_make_post_handler("/unpause"), "CONTAINER [CONTAINER...]")
RM = Command(
    run_rm,
    CONTAINERS_USAGE,
    flags=(
        Flag("-f, --force", "Force the removal of a running container (uses SIGKILL)"),
        Flag("-l, --link", "Remove the specified link"),
        Flag("-v, --volumes", "Remove anonymous volumes of the container"),
    ),
)
RENAME = Command(run_rename, "CONTAINER NEW_NAME")
WAIT = Command(run_wait, "CONTAINER [CONTAINER...]")
