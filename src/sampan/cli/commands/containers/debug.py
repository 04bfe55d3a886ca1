"""`debug`: a shell with BusyBox tools, even for a container that is stopped or has no shell."""

import os

from sampan.cli.attachment import Detached
from sampan.cli.command import Command
from sampan.cli.commands.containers.single_request import SingleRequestRun
from sampan.cli.context import Context
from sampan.cli.terminal import get_size
from sampan.lib.text.flags import Flag, Flags
from sampan.wire.extensions import features


def run_debug(context: Context, flags: Flags, args: list[str]) -> int:
    """Run a debug shell or command, and return its exit status, or 1 if the user detaches.

    A TTY is used if stdin and stdout are terminals. Prints the engine's warnings. Raises
    EngineTooOld if the engine does not support `debug`.
    """
    name, *command = args
    client = context.client
    client.require(features.DEBUG, "debug")
    tty = os.isatty(0) and os.isatty(1)
    detach_keys = context.config.get_string("detachKeys")
    request = {
        "Cmd": command,
        "User": flags.get_text("user"),
        "Tty": tty,
        "ConsoleSize": list(get_size(1)) if tty else None,
        "DetachKeys": detach_keys,
        "AttachStdin": True,
        "AttachStdout": True,
        "AttachStderr": True,
    }
    run = SingleRequestRun(client, client.hijack("/sampan/debug", [("name", name)], request))
    try:
        process = run.read_message()
        for warning in process["Warnings"]:
            context.err(f"{warning}\n")
        return run.stream_until_exit(
            process["Id"], tty=tty, stdin=True, detach_keys=detach_keys, resource="exec"
        )
    except Detached:
        return 1
    finally:
        run.close()


DEBUG = Command(
    run_debug,
    "[OPTIONS] CONTAINER [COMMAND] [ARG...]",
    flags=(Flag("-u, --user string", "Username or UID (format: <name|uid>[:<group|gid>])"),),
    interspersed=False,
    description="Open a shell with BusyBox tools in a container, even if its image has no shell.\n"
    "For a stopped container, the shell runs in a temporary copy with read-only volumes.\n"
    "CONTAINER can also be a Compose service, as PROJECT/SERVICE.",
)
