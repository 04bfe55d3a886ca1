"""`attach`: attach the standard streams to a running container."""

from sampan.cli.attachment import Detached, ExitWait, attach_and_wait
from sampan.cli.command import Command, Exit, check_terminal
from sampan.cli.commands.containers.lifecycle import container_path
from sampan.cli.context import Context
from sampan.cli.type_hints import Any
from sampan.client.exchange import quote
from sampan.lib.text.flags import Flag, Flags


def _check_running(inspected: dict[str, Any]) -> None:
    """Raise Exit if the container is stopped, paused or restarting."""
    state = inspected["State"]
    if not state["Running"]:
        raise Exit(1, "You cannot attach to a stopped container, start it first")
    if state["Paused"]:
        raise Exit(1, "You cannot attach to a paused container, unpause it first")
    if state["Restarting"]:
        raise Exit(1, "You cannot attach to a restarting container, wait until it is running")


def run_attach(context: Context, flags: Flags, names: list[str]) -> int:
    """Attach to the container, and return its exit status, or 1 if the user detaches.

    Signals are forwarded only without a TTY. Raises Exit if the container is stopped, paused or
    restarting, or if it needs a terminal and stdin is not one.
    """
    client = context.client
    name = names[0]
    exit_wait = ExitWait(client, name, condition="")
    inspected = client.get(container_path(name, "/json"))
    _check_running(inspected)
    tty = bool(inspected["Config"]["Tty"])
    stdin = bool(inspected["Config"]["OpenStdin"]) and not flags.get_bool("no-stdin")
    check_terminal(stdin and tty)
    try:
        return attach_and_wait(
            client,
            quote(name.removeprefix("/")),
            ("stderr", "stdin", "stdout") if stdin else ("stderr", "stdout"),
            # Check again: if the container exited before the attach, the stream would block
            # forever.
            lambda _exit_wait: _check_running(client.get(container_path(name, "/json"))),
            tty=tty,
            signals=flags.get_bool("sig-proxy") and not tty,
            exit_wait=exit_wait,
            detach_keys=flags.get_text("detach-keys") or context.config.get_string("detachKeys"),
            redraw=True,
        )
    except Detached:
        context.err("read escape sequence\n")
        return 1


ATTACH = Command(
    run_attach,
    "[OPTIONS] CONTAINER",
    flags=(
        Flag("--detach-keys string", "Override the key sequence for detaching a container"),
        Flag("--no-stdin", "Do not attach STDIN"),
        Flag("--sig-proxy", "Proxy all received signals to the process", default=True),
    ),
)
