"""`exec` and `attach`: our streams with a running container of a service."""

import sys

from sampan.cli.attachment import AttachSession, Detached, stay_attached
from sampan.cli.command import Exit
from sampan.cli.commands.compose.context import ComposeContext
from sampan.cli.commands.compose.main import INDEX, Verb
from sampan.cli.commands.compose.selection import find_running_container
from sampan.cli.flags import Flag, Flags


def run_compose_exec(context: ComposeContext, flags: Flags, words: list[str]) -> int:
    service, *command = words
    container = find_running_container(context, service, flags.number("index"))
    detach = flags.on("detach")
    tty = sys.stdout.isatty() and sys.stdin.isatty() and not flags.on("no-tty") and not detach
    stdin = flags.on("interactive") and not detach
    known = context.variables
    request = {
        "User": flags.text("user"),
        "Privileged": flags.on("privileged"),
        "Tty": tty,
        "AttachStdin": stdin,
        "AttachStdout": not detach,
        "AttachStderr": not detach,
        "Env": [f"{item}={known[item]}" if item in known else item for item in flags.items("env")],
        "WorkingDir": flags.text("workdir"),
        "Cmd": command,
    }
    client = context.cli.client
    process = client.post(f"/containers/{container.id}/exec", body=request)["Id"]
    if detach:
        client.post(f"/exec/{process}/start", body={"Detach": True, "Tty": tty})
        return 0
    hijacked = client.hijack(f"/exec/{process}/start", body={"Detach": False, "Tty": tty})
    if tty:
        from sampan.cli.signals import follow_window

        follow_window(client, f"/exec/{process}/resize")
    try:
        AttachSession(hijacked, tty=tty, stdin=stdin).run()
    except Detached:
        return 0
    return int(client.get(f"/exec/{process}/json")["ExitCode"] or 0)


def run_compose_attach(context: ComposeContext, flags: Flags, words: list[str]) -> int:
    from sampan.cli.attachment import ExitWait

    container = find_running_container(context, words[0], flags.number("index"))
    client = context.cli.client
    config = client.get(f"/containers/{container.id}/json")["Config"]
    tty = bool(config["Tty"])
    stdin = bool(config["OpenStdin"]) and not flags.on("no-stdin")
    if stdin and tty and not sys.stdin.isatty():
        raise Exit(1, "the input device is not a TTY")
    try:
        return stay_attached(
            client,
            container.id,
            ("stderr", "stdin", "stdout") if stdin else ("stderr", "stdout"),
            lambda _waiting: None,
            tty=tty,
            signals=flags.on("sig-proxy") and not tty,
            waiting=ExitWait(client, container.id, condition=""),
            detach_keys=flags.text("detach-keys"),
            redraw=True,
        )
    except Detached:
        return 0


EXEC = Verb(
    run_compose_exec,
    "[OPTIONS] SERVICE COMMAND [ARGS...]",
    flags=(
        Flag("detach", "d", "bool", "Detached mode: Run command in the background"),
        Flag("env", "e", "stringArray", "Set environment variables"),
        INDEX,
        Flag("interactive", "i", "bool", "Keep STDIN open", default=True, hidden=True),
        Flag("no-tty", "T", "bool", "Disable pseudo-TTY allocation"),
        Flag("no-TTY", "", "bool", "The same", hidden=True, stands_for="no-tty"),
        Flag("privileged", "", "bool", "Give extended privileges to the process"),
        Flag("tty", "t", "bool", "Allocate a pseudo-TTY", default=True, hidden=True),
        Flag("user", "u", "string", "Run the command as this user"),
        Flag("workdir", "w", "string", "Path to workdir directory for this command"),
    ),
    least=2,
    interspersed=False,
)
ATTACH = Verb(
    run_compose_attach,
    "[OPTIONS] SERVICE",
    flags=(
        Flag("detach-keys", "", "string", "Override the key sequence for detaching"),
        INDEX,
        Flag("no-stdin", "", "bool", "Do not attach STDIN"),
        Flag("sig-proxy", "", "bool", "Proxy all received signals to the process", default=True),
    ),
    least=1,
    most=1,
)
