"""Container lifecycle subcommands: stop, kill, restart, pause, rm, rename and wait."""

from _collections_abc import Callable

from sampan.cli.command import Command, Exit
from sampan.cli.context import Context
from sampan.cli.each import for_each
from sampan.client.errors import EngineError
from sampan.client.exchange import quote
from sampan.lib.text.flags import Flag, Flags

NAMES = "[OPTIONS] CONTAINER [CONTAINER...]"


def container_path(name: str, act: str = "") -> str:
    """Return the API path of a container, followed by `act`, such as "/stop"."""
    return f"/containers/{quote(name.strip().strip('/'))}{act}"


def _make_poster(act: str, *, together: bool = False) -> Callable[[Context, Flags, list[str]], int]:
    """Return a handler that POSTs `act` for each container, passing --signal and --timeout."""

    def run(context: Context, flags: Flags, names: list[str]) -> int:
        if flags.given("timeout") and flags.given("time"):
            raise Exit(1, "conflicting options: cannot specify both --timeout and --time")
        query = [("signal", flags.text("signal"))] if flags.text("signal") else []
        query += [
            ("t", str(flags.number(flag_name)))
            for flag_name in ("timeout", "time")
            if flags.given(flag_name)
        ]

        def post(name: str) -> object:
            return context.client.post(container_path(name, act), query)

        return for_each(context, names, post, together=together)

    return run


def run_rm(context: Context, flags: Flags, names: list[str]) -> int:
    """Remove the containers, and return 1 if any removal fails. --force ignores missing ones."""
    force = flags.on("force")
    query = [
        (parameter, "1")
        for parameter, flag in (("force", "force"), ("link", "link"), ("v", "volumes"))
        if flags.on(flag)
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
            context.say(name)
    return status


def run_rename(context: Context, _flags: Flags, names: list[str]) -> int:
    old, new = names
    try:
        context.client.post(container_path(old, "/rename"), [("name", new)])
    except EngineError as error:
        context.err(f"{error.message}\nError: failed to rename container named {old}\n")
        return 1
    return 0


def run_wait(context: Context, _flags: Flags, names: list[str]) -> int:
    """Wait for each container to stop and print its exit code; return 1 if any wait fails."""

    def until_stopped(name: str) -> str:
        return str(context.client.post(container_path(name, "/wait"))["StatusCode"])

    return for_each(context, names, until_stopped)


_SIGNAL = Flag("-s, --signal string", "Signal to send to the container")
_TIMEOUT = (
    _SIGNAL,
    Flag("-t, --timeout int", "Seconds to wait before killing the container"),
    Flag("--time int", "Deprecated alias of --timeout", hidden=True),
)

STOP = Command(_make_poster("/stop", together=True), NAMES, flags=_TIMEOUT)
RESTART = Command(_make_poster("/restart", together=True), NAMES, flags=_TIMEOUT)
KILL = Command(_make_poster("/kill"), NAMES, flags=(_SIGNAL,))
PAUSE = Command(_make_poster("/pause"), "CONTAINER [CONTAINER...]")
UNPAUSE = Command(_make_poster("/unpause"), "CONTAINER [CONTAINER...]")
RM = Command(
    run_rm,
    NAMES,
    flags=(
        Flag("-f, --force", "Force the removal of a running container (uses SIGKILL)"),
        Flag("-l, --link", "Remove the specified link"),
        Flag("-v, --volumes", "Remove anonymous volumes of the container"),
    ),
)
RENAME = Command(run_rename, "CONTAINER NEW_NAME")
WAIT = Command(run_wait, "CONTAINER [CONTAINER...]")
