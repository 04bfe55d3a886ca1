"""`exec` and `attach`: connect the standard streams to a service's running container."""

import sys

from sampan.cli.attachment import Detached, ExitWait, attach_and_wait
from sampan.cli.command import check_terminal
from sampan.cli.commands.compose.context import ComposeContext
from sampan.cli.commands.compose.main import INDEX_FLAG, ComposeSubcommand
from sampan.cli.commands.compose.selection import get_running_container
from sampan.cli.commands.containers.exec import run_process
from sampan.lib.text.flags import Flag, Flags


def run_compose_exec(context: ComposeContext, flags: Flags, args: list[str]) -> int:
    """Run a command in a service's container, and return its exit status, or 0 on detach.

    A TTY is allocated if stdin and stdout are terminals, unless -T or -d is set. `-e NAME` takes
    its value from the environment or `.env`. Raises Exit if the service has no such running
    container.
    """
    service, *command = args
    container = get_running_container(context, service, flags.get_int("index"))
    detach = flags.get_bool("detach")
    tty = sys.stdout.isatty() and sys.stdin.isatty() and not flags.get_bool("no-tty") and not detach
    variables = context.variables
    env = [
        f"{item}={variables[item]}" if item in variables else item for item in flags.get_list("env")
    ]
    request: dict[str, object] = {"Cmd": command, "Env": env, "Tty": tty}
    try:
        return run_process(context.cli.client, container.id, flags, request)
    except Detached:
        return 0


def run_compose_attach(context: ComposeContext, flags: Flags, args: list[str]) -> int:
    """Attach to a service's container, and return its exit status, or 0 on detach.

    Signals are forwarded only without a TTY. Raises Exit if the container is interactive with a TTY
    and stdin is not a terminal.
    """

    container = get_running_container(context, args[0], flags.get_int("index"))
    client = context.cli.client
    config = client.get(f"/containers/{container.id}/json")["Config"]
    tty = bool(config["Tty"])
    stdin = bool(config["OpenStdin"]) and not flags.get_bool("no-stdin")
    check_terminal(stdin and tty)
    try:
        return attach_and_wait(
            client,
            container.id,
            ("stderr", "stdin", "stdout") if stdin else ("stderr", "stdout"),
            lambda _exit_wait: None,
            tty=tty,
            signals=flags.get_bool("sig-proxy") and not tty,
            exit_wait=ExitWait(client, container.id, condition=""),
            detach_keys=flags.get_text("detach-keys"),
            redraw=True,
        )
    except Detached:
        return 0


EXEC = ComposeSubcommand(
    run_compose_exec,
    "[OPTIONS] SERVICE COMMAND [ARGS...]",
    flags=(
        Flag("-d, --detach", "Detached mode: Run command in the background"),
        Flag("-e, --env stringArray", "Set environment variables"),
        INDEX_FLAG,
        Flag("-i, --interactive", "Keep STDIN open", default=True, hidden=True),
        Flag("-T, --no-tty", "Disable pseudo-TTY allocation"),
        Flag("--no-TTY", "Same as -T", hidden=True, alias_of="no-tty"),
        Flag("--privileged", "Give extended privileges to the process"),
        Flag("-t, --tty", "Allocate a pseudo-TTY", default=True, hidden=True),
        Flag("-u, --user string", "Run the command as this user"),
        Flag("-w, --workdir string", "Path to workdir directory for this command"),
    ),
    min_args=2,
    interspersed=False,
)
ATTACH = ComposeSubcommand(
    run_compose_attach,
    "[OPTIONS] SERVICE",
    flags=(
        Flag("--detach-keys string", "Override the key sequence for detaching"),
        INDEX_FLAG,
        Flag("--no-stdin", "Do not attach STDIN"),
        Flag("--sig-proxy", "Proxy all received signals to the process", default=True),
    ),
    min_args=1,
    max_args=1,
)
