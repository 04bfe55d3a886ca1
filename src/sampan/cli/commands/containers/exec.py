"""`exec`: another process in a running container."""

import sys

from sampan.cli.attachment import AttachSession, Detached
from sampan.cli.command import Command, check_terminal
from sampan.cli.commands.containers.lifecycle import container_path
from sampan.cli.context import Context
from sampan.cli.runflags.checks import parse_env as check_env
from sampan.client.api import Client
from sampan.lib.text.flags import Flag, Flags


def _read_environment(flags: Flags) -> list[str] | None:
    """Return the `NAME=value` entries of `--env-file` and `--env`, or None."""
    if not flags.get_list("env-file"):
        return flags.get_list("env") or None
    from sampan.cli.runflags.keyvalues import read_environment

    return read_environment(flags.get_list("env-file"), flags.get_list("env")) or None


def run_process(client: Client, container: str, flags: Flags, request: dict[str, object]) -> int:
    """Run an exec process in the container, and return its exit status.

    `request` has `Cmd`, `Env`, `Tty` and optionally `DetachKeys`; the other settings come from
    `flags`. With --detach, returns 0 without waiting. Raises Detached if the user types the detach
    keys.
    """
    detach = flags.get_bool("detach")
    tty = bool(request["Tty"])
    stdin = flags.get_bool("interactive") and not detach
    start = {"Detach": detach, "Tty": tty}
    size = {}
    if tty:
        from sampan.cli.terminal import get_size

        size["ConsoleSize"] = list(get_size(1))
    streams = {"AttachStdin": stdin, "AttachStderr": not detach, "AttachStdout": not detach}
    identity = {"User": flags.get_text("user"), "Privileged": flags.get_bool("privileged")}
    body = request | start | size | streams | identity | {"WorkingDir": flags.get_text("workdir")}
    exec_id = client.post(container_path(container, "/exec"), body=body)["Id"]
    if detach:
        client.post(f"/exec/{exec_id}/start", body=start)
        return 0
    detach_keys = str(request.get("DetachKeys", ""))
    hijacked = client.hijack(f"/exec/{exec_id}/start", body=start | size)
    if tty and sys.stdout.isatty():
        from sampan.cli.signals import monitor_tty_size

        monitor_tty_size(client, f"/exec/{exec_id}/resize")
    AttachSession(hijacked, tty=tty, stdin=stdin, detach_keys=detach_keys).run()
    return int(client.get(f"/exec/{exec_id}/json")["ExitCode"] or 0)


def run_exec(context: Context, flags: Flags, args: list[str]) -> int:
    """Run a command in a container, and return its exit status, or 1 if the user detaches.

    Raises Exit for `-it` without a terminal on stdin.
    """
    name, *command = args
    detach_keys = flags.get_text("detach-keys") or context.config.get_string("detachKeys")
    env = _read_environment(flags)
    request: dict[str, object] = {
        "Cmd": command,
        "Env": env,
        "Tty": flags.get_bool("tty"),
        "DetachKeys": detach_keys,
    }
    # Inspect first, so that a missing container is reported before a missing terminal.
    context.client.get(container_path(name, "/json"))
    check_terminal(
        flags.get_bool("tty") and flags.get_bool("interactive") and not flags.get_bool("detach")
    )
    try:
        return run_process(context.client, name, flags, request)
    except Detached:
        context.err("read escape sequence\n")
        return 1


EXEC = Command(
    run_exec,
    "[OPTIONS] CONTAINER COMMAND [ARG...]",
    flags=(
        Flag("-d, --detach", "Detached mode: run command in the background"),
        Flag("--detach-keys string", "Override the key sequence for detaching a container"),
        Flag("-e, --env list", "Set environment variables", check=check_env),
        Flag("--env-file list", "Read in a file of environment variables"),
        Flag("-i, --interactive", "Keep STDIN open even if not attached"),
        Flag("--privileged", "Give extended privileges to the command"),
        Flag("-t, --tty", "Allocate a pseudo-TTY"),
        Flag("-u, --user string", "Username or UID (format: <name|uid>[:<group|gid>])"),
        Flag("-w, --workdir string", "Working directory inside the container"),
    ),
    interspersed=False,
)
