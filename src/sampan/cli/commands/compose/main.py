"""`compose`: global options and subcommand dispatch.

    sampan compose [-f FILE] [-p NAME] [--profile NAME] ... COMMAND ...

`SUBCOMMANDS` names the subcommands' modules, which are imported on demand. Exit statuses are Docker
Compose's: 1 for failures and wrong usage, the program's own status for `run`, `exec` and `up
--exit-code-from`, 130 after an interrupt.
"""

from __future__ import annotations

import gc
import signal
import sys

from sampan.cli.command import PROGRAM, Command, Exit
from sampan.lib.text.flags import Flag, FlagError, parse

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from sampan.cli.commands.compose.context import ComposeContext
    from sampan.cli.context import Context
    from sampan.lib.text.flags import Flags

CHANGES_STATUS = 2  # exit status of a dry run that found changes
INTERRUPTED_STATUS = 130
GC_THRESHOLD = 100_000  # GC threshold: loading modules and files creates little garbage

SUBCOMMANDS = {
    "attach": ("exec:ATTACH", "Attach local streams to a service's running container"),
    "build": ("builds.command:BUILD", "Build or rebuild services"),
    "commit": ("archives:COMMIT", "Create a new image from a service container's changes"),
    "config": ("config:CONFIG", "Parse, resolve and render compose file in canonical format"),
    "cp": (
        "archives:CP",
        "Copy files/directories between a service container and the local filesystem",
    ),
    "create": ("up:CREATE", "Creates containers for a service"),
    "down": ("down:DOWN", "Stop and remove containers, networks"),
    "events": ("events:EVENTS", "Receive real time events from containers"),
    "exec": ("exec:EXEC", "Execute a command in a running container"),
    "export": ("archives:EXPORT", "Export a service container's filesystem as a tar archive"),
    "history": ("releases.history:HISTORY", "List the project's releases and failed deploys"),
    "images": ("listing:IMAGES", "List images used by the created containers"),
    "kill": ("lifecycle:KILL", "Force stop service containers"),
    "logs": ("logs:LOGS", "View output from containers"),
    "ls": ("listing:LS", "List running compose projects"),
    "pause": ("lifecycle:PAUSE", "Pause services"),
    "port": ("ps:PORT", "Print the public port for a port binding"),
    "ps": ("ps:PS", "List containers"),
    "pull": ("transfer:PULL", "Pull service images"),
    "push": ("transfer:PUSH", "Push service images"),
    "restart": ("lifecycle:RESTART", "Restart service containers"),
    "rm": ("lifecycle:RM", "Removes stopped service containers"),
    "rollback": ("releases.rollback:ROLLBACK", "Return to the previous release"),
    "run": ("run:RUN", "Run a one-off command on a service"),
    "scale": ("up:SCALE", "Scale services"),
    "start": ("lifecycle:START", "Start services"),
    "stats": ("stats:STATS", "Display a live stream of container(s) resource usage statistics"),
    "stop": ("lifecycle:STOP", "Stop services"),
    "top": ("listing:TOP", "Display the running processes"),
    "unpause": ("lifecycle:UNPAUSE", "Unpause services"),
    "up": ("up:UP", "Create and start containers"),
    "version": ("version:VERSION", "Show the Docker Compose version information"),
    "volumes": ("listing:VOLUMES", "List volumes"),
    "wait": ("listing:WAIT", "Block until containers of all (or specified) services stop."),
    "watch": ("watch:WATCH", "Rebuild or refresh containers when files are updated"),
}
ALIASES = {"convert": "config"}
# They have effects, but no plan.
COMMANDS_WITHOUT_DRY_RUN = {"commit", "cp", "exec", "export", "watch"}

GLOBAL_FLAGS = (
    Flag("--all-resources", "Include all resources, even those not used by services"),
    Flag(
        "--ansi string",
        'Control when to print ANSI control characters ("never"|"always"|"auto")',
        default="auto",
    ),
    Flag("--compatibility", "Run compose in backward compatibility mode"),
    Flag(
        "--dry-run", "Show what would be done: exit status 2 if anything would change, otherwise 0"
    ),
    Flag("--env-file stringArray", "Specify an alternate environment file"),
    Flag("-f, --file stringArray", "Compose configuration files"),
    Flag("--no-ansi", "Do not print ANSI control characters", hidden=True),
    Flag(
        "--parallel int",
        "Control max parallelism, -1 for unlimited",
        default=-1,
        shown_default="-1",
    ),
    Flag("--profile stringArray", "Specify a profile to enable"),
    Flag("--progress string", "Set type of progress output (auto, tty, plain, json, quiet)"),
    Flag("--project-directory string", "Specify an alternate working directory"),
    Flag("-p, --project-name string", "Project name"),
    Flag("--verbose", "Show more output", hidden=True),
    Flag("-v, --version", "Show the Docker Compose version information", hidden=True),
    Flag("--workdir string", "Specify an alternate working directory", hidden=True),
)


INDEX_FLAG = Flag("--index int", "Index of the container if service has multiple replicas")
DRY_RUN_FLAG = Flag("--dry-run", "Same as compose --dry-run", hidden=True)


class ComposeSubcommand:
    """A `compose` subcommand. `run` receives the ComposeContext, the flags and the arguments."""

    def __init__(
        self,
        run: Callable[[ComposeContext, Flags, list[str]], int | None],
        usage: str = "[OPTIONS] [SERVICE...]",
        *,
        flags: Sequence[Flag] = (),
        min_args: int = 0,
        max_args: int | None = None,
        interspersed: bool = True,
    ) -> None:
        self.run = run
        self.usage = usage
        self.flags = flags
        self.min_args = min_args
        self.max_args = max_args
        self.interspersed = interspersed

    def find_arg_count_error(self, count: int) -> str:
        """Return the message for a wrong number of arguments, or "" if `count` is right."""
        if count < self.min_args:
            return f"requires at least {self.min_args} arg(s), only received {count}"
        if self.max_args is not None and count > self.max_args:
            return f"accepts at most {self.max_args} arg(s), received {count}"
        return ""


def load_subcommand(name: str) -> ComposeSubcommand:
    """Import a subcommand's module and return the subcommand."""
    module, _, attribute = SUBCOMMANDS[name][0].partition(":")
    path = f"sampan.cli.commands.compose.{module}"
    __import__(path)
    subcommand: ComposeSubcommand = getattr(sys.modules[path], attribute)
    return subcommand


def run_compose(context: Context, _flags: Flags, args: list[str]) -> int:
    """Run a `compose` command line, and return its exit status, or 130 on Ctrl-C.

    Also increases the garbage collection threshold and re-enables an ignored SIGINT.
    """
    gc.set_threshold(GC_THRESHOLD)
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:  # as in a script's background jobs
        signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        global_flags, rest = parse(GLOBAL_FLAGS, args, interspersed=False)
        return _dispatch(context, global_flags, rest)
    except KeyboardInterrupt:
        return INTERRUPTED_STATUS


def _format_help() -> str:
    from sampan.cli.commands.help.sections import list_help_sections
    from sampan.cli.usage import format_commands, format_flags, format_footer, format_help

    commands = format_commands(
        ((name, summary) for name, (_, summary) in SUBCOMMANDS.items()), min_width=0
    )
    sections = (
        ("Options", format_flags(GLOBAL_FLAGS)),
        ("Commands", commands),
        *list_help_sections("compose"),
    )
    page = format_help(f"compose {COMPOSE.usage}", COMPOSE.description, *sections)
    return page + format_footer("compose ")


def _dispatch(context: Context, global_flags: Flags, args: list[str]) -> int:
    """Run the subcommand that `args` names, or print help, and return the exit status.

    `--dry-run` may also follow the subcommand. Sets `context.command_name`. Raises FlagError for
    invalid usage, and Exit for an unsupported subcommand or one that has no dry run.
    """
    if global_flags.get_bool("version"):
        args = ["version"]
    if args[:1] == ["help"]:
        args = [*args[1:2], "--help"] if args[1:] else []
    if not args or global_flags.get_bool("help") or args[0] == "--help":
        context.out(_format_help())
        return 0
    name = ALIASES.get(args[0], args[0])
    if name not in SUBCOMMANDS:
        from sampan.cli.usage import UNSUPPORTED_COMMANDS, format_suggestion

        if reason := UNSUPPORTED_COMMANDS.get(f"compose {name}"):
            raise Exit(1, f"{PROGRAM} compose {name}: {reason}")
        suggestion = format_suggestion(f"{PROGRAM} compose", args[0], SUBCOMMANDS)
        raise FlagError(f'unknown docker command: "compose {args[0]}"\n{suggestion}'.rstrip())
    subcommand = load_subcommand(name)
    flags, arguments = parse(
        (*subcommand.flags, DRY_RUN_FLAG), args[1:], interspersed=subcommand.interspersed
    )
    if flags.get_bool(DRY_RUN_FLAG.name):
        global_flags.store(DRY_RUN_FLAG, "true")
    if flags.get_bool("help"):
        from sampan.cli.commands.help.sections import list_help_sections
        from sampan.cli.usage import format_flags, format_help

        sections = (
            ("Options", format_flags(subcommand.flags)),
            *list_help_sections(f"compose {name}"),
        )
        context.out(
            format_help(f"compose {name} {subcommand.usage}", SUBCOMMANDS[name][1], *sections)
        )
        return 0
    if global_flags.get_bool(DRY_RUN_FLAG.name) and name in COMMANDS_WITHOUT_DRY_RUN:
        raise Exit(1, f"{PROGRAM} compose {name} does not support --dry-run; nothing was done")
    if message := subcommand.find_arg_count_error(len(arguments)):
        raise FlagError(message)
    from sampan.cli.commands.compose.context import ComposeContext

    context.command_name = f"compose {name}"
    return subcommand.run(ComposeContext(context, global_flags), flags, arguments) or 0


COMPOSE = Command(
    run_compose,
    "[OPTIONS] COMMAND",
    raw=True,
    description="Define and run multi-container applications",
)
