"""Verbs that move containers between states: stop, kill, restart, pause, rm, rename, wait."""

from __future__ import annotations

from sampan.cli.command import Command
from sampan.cli.context import Context
from sampan.cli.each import for_each
from sampan.cli.flags import Flag, Flags
from sampan.client.errors import EngineError
from sampan.client.exchange import quote

NAMES = "[OPTIONS] CONTAINER [CONTAINER...]"


def container_path(name: str, act: str = "") -> str:
    """Return the API path of a container, followed by `act`, such as "/stop"."""
    return f"/containers/{quote(name.removeprefix('/'))}{act}"


def _make_stop_query(flags: Flags) -> list[tuple[str, str]]:
    query = []
    if signal := flags.text("signal"):
        query.append(("signal", signal))
    given = [spelling for spelling in ("timeout", "time") if flags.given(spelling)]
    return query + [("t", str(flags.number(spelling))) for spelling in given]


def run_stop(context: Context, flags: Flags, names: list[str]) -> int:
    query = _make_stop_query(flags)
    return for_each(
        context,
        names,
        lambda name: context.client.post(container_path(name, "/stop"), query),
        together=True,
    )


def run_restart(context: Context, flags: Flags, names: list[str]) -> int:
    query = _make_stop_query(flags)
    return for_each(
        context,
        names,
        lambda name: context.client.post(container_path(name, "/restart"), query),
        together=True,
    )


def run_kill(context: Context, flags: Flags, names: list[str]) -> int:
    query = [("signal", flags.text("signal"))] if flags.text("signal") else []
    return for_each(
        context, names, lambda name: context.client.post(container_path(name, "/kill"), query)
    )


def run_pause(context: Context, _flags: Flags, names: list[str]) -> int:
    return for_each(
        context, names, lambda name: context.client.post(container_path(name, "/pause"))
    )


def run_unpause(context: Context, _flags: Flags, names: list[str]) -> int:
    return for_each(
        context, names, lambda name: context.client.post(container_path(name, "/unpause"))
    )


def run_rm(context: Context, flags: Flags, names: list[str]) -> int:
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
    def until_stopped(name: str) -> str:
        return str(context.client.post(container_path(name, "/wait"))["StatusCode"])

    return for_each(context, names, until_stopped)


_TIMEOUT = (
    Flag("signal", "s", "string", "Signal to send to the container"),
    Flag("timeout", "t", "int", "Seconds to wait before killing the container"),
    Flag("time", "", "int", "Old spelling of --timeout", hidden=True),
)

STOP = Command(run_stop, NAMES, flags=_TIMEOUT, least=1, most=None)
RESTART = Command(run_restart, NAMES, flags=_TIMEOUT, least=1, most=None)
KILL = Command(
    run_kill,
    NAMES,
    flags=(Flag("signal", "s", "string", "Signal to send to the container"),),
    least=1,
    most=None,
)
PAUSE = Command(run_pause, "CONTAINER [CONTAINER...]")
UNPAUSE = Command(run_unpause, "CONTAINER [CONTAINER...]")
RM = Command(
    run_rm,
    NAMES,
    flags=(
        Flag("force", "f", "bool", "Force the removal of a running container (uses SIGKILL)"),
        Flag("link", "l", "bool", "Remove the specified link"),
        Flag("volumes", "v", "bool", "Remove anonymous volumes of the container"),
    ),
    least=1,
    most=None,
)
RENAME = Command(run_rename, "CONTAINER NEW_NAME")
WAIT = Command(run_wait, "CONTAINER [CONTAINER...]")
