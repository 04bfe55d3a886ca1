"""`start`: start stopped containers, or with -a or -i start one container and attach to it."""

from sampan.cli.attachment import Detached, attach_and_wait
from sampan.cli.command import Command, Exit, check_terminal
from sampan.cli.commands.containers.lifecycle import container_path
from sampan.cli.context import Context
from sampan.errors import SampanError
from sampan.lib.text.flags import Flag, Flags


def _start_all(context: Context, names: list[str]) -> int:
    """Start each container and print its name or the error; return 1 if any start fails.

    A last error line lists the containers that failed.
    """
    failed: list[str] = []
    for name in names:
        try:
            context.client.post(container_path(name, "/start"))
        except SampanError as error:
            context.err(error.message + "\n")
            failed.append(name)
        else:
            context.println(name)
    if failed:
        context.err(f"Error: failed to start containers: {', '.join(failed)}\n")
        return 1
    return 0


def _start_attached(context: Context, flags: Flags, name: str) -> int:
    """Start a container with stdio attached, and return its exit status, or 0 on detach.

    Stdin is attached only with --interactive and an open stdin. Signals are forwarded only without
    a TTY. Raises Exit if a terminal is needed and stdin is not one.
    """
    client = context.client
    inspected = client.get(container_path(name, "/json"))
    container = inspected["Id"]
    config = inspected["Config"]
    tty = bool(config["Tty"])
    stdin = flags.get_bool("interactive") and bool(config["OpenStdin"])
    check_terminal(stdin and tty)
    try:
        return attach_and_wait(
            client,
            container,
            ("stderr", "stdin", "stdout") if stdin else ("stderr", "stdout"),
            lambda _exit_wait: client.post(container_path(container, "/start")),
            tty=tty,
            signals=flags.get_bool("sig-proxy") and not tty,
            auto_remove=bool(inspected["HostConfig"].get("AutoRemove")),
            detach_keys=flags.get_text("detach-keys") or context.config.get_string("detachKeys"),
        )
    except Detached:
        return 0


def run_start(context: Context, flags: Flags, names: list[str]) -> int:
    """Start the containers, and return 1 if any start fails.

    With --attach or --interactive, returns the container's exit status, and raises Exit for more
    than one container.
    """
    if flags.get_bool("attach") or flags.get_bool("interactive"):
        if len(names) > 1:
            raise Exit(1, "you cannot start and attach multiple containers at once")
        return _start_attached(context, flags, names[0])
    return _start_all(context, names)


START = Command(
    run_start,
    "[OPTIONS] CONTAINER [CONTAINER...]",
    flags=(
        Flag("-a, --attach", "Attach STDOUT/STDERR and forward signals"),
        Flag("--detach-keys string", "Override the key sequence for detaching a container"),
        Flag("-i, --interactive", "Attach container's STDIN"),
        Flag("--sig-proxy", "Forward signals", default=True, hidden=True),
    ),
)
