"""The CLI entry point: global flags, subcommand dispatch and exit statuses.

Startup dominates the run time of a listing, so imports are lazy: a subcommand's module is loaded
through `command_table`, and help through `usage`. The modules that a listing loads use only `sys`,
`_socket` and `_json`.

The exit status is 1 for a failed request or invalid arguments. It is 125 for a flag syntax error,
or if `run` fails before the container's program starts. It is 130 after an interrupt. Otherwise it
is the subcommand's status, 0 on success.
"""

from __future__ import annotations

import io
import os
import sys

from sampan.cli.command import PROGRAM, Exit
from sampan.cli.command_table import ALIASES, GROUPS, MAX_COMMAND_WORDS, find_row, read_row
from sampan.cli.config import get_config_directory
from sampan.cli.context import Context
from sampan.errors import SampanError
from sampan.lib.text.flags import Flag, FlagError, Flags, parse

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence

    from sampan.cli.command import Command
    from sampan.client.transport import TlsFiles

FLAG_ERROR_STATUS = 125
INTERRUPTED_STATUS = 130
LOG_LEVELS = ("trace", "debug", "info", "warn", "warning", "error", "fatal", "panic")
DISABLE_TRUST_FLAG = "disable-content-trust"
COMPOSE_MODULE = "sampan.cli.commands.compose.main"
# Modules that may need cleanup at interpreter exit.
MODULES_WITH_CLEANUP = frozenset({"atexit", "threading"})

GLOBAL_FLAGS = (
    Flag("--config string", "Directory of the client's configuration files"),
    Flag("-c, --context string", "Name of the context to use (overrides DOCKER_HOST)"),
    Flag("-D, --debug", "Enable debug mode"),
    Flag("-H, --host list", "Daemon socket to connect to"),
    Flag("-l, --log-level string", "Set the logging level", default="info"),
    Flag("--tls", "Use TLS; implied by --tlsverify"),
    Flag("--tlscacert string", "Trust certs signed only by this CA"),
    Flag("--tlscert string", "Path to TLS certificate file"),
    Flag("--tlskey string", "Path to TLS key file"),
    Flag("--tlsverify", "Use TLS and verify the remote"),
    Flag("-v, --version", "Print version information and quit"),
)


def get_version() -> str:
    """Return Sampan's version; when run as `docker`, a Docker version, which programs compare."""
    if PROGRAM != "docker":
        from sampan.lib import build_info

        return build_info.read_version()
    from sampan.wire.versions import REPORTED_VERSION

    return REPORTED_VERSION


def _format_version() -> str:
    """Return the `--version` line; when run as `docker`, in Docker's form with the commit."""
    if PROGRAM != "docker":
        return f"Sampan version {get_version()}\n"
    from sampan.lib import build_info

    return f"Docker version {get_version()}, build {build_info.read_commit()}\n"


def find_subcommand(args: Sequence[str]) -> tuple[str, int]:
    """Return the longest subcommand that `args` start with and its word count, or ("", 0).

    An alias is returned as the name that it stands for.
    """
    max_words = MAX_COMMAND_WORDS if args and args[0] in GROUPS else 1
    for count in range(min(len(args), max_words), 0, -1):
        spelling = " ".join(args[:count])
        spelling = ALIASES.get(spelling, spelling)
        if find_row(spelling):
            return spelling, count
    return "", 0


def _move_buildx_flags(args: list[str]) -> list[str]:
    """Turn `buildx --builder x build .` into `buildx build --builder x .`."""
    from sampan.cli.commands.buildx.common import split_leading_flags

    if args[1] in {"-h", "--help"}:
        return args
    rest, flags = split_leading_flags(args[1:])
    _, word_count = find_subcommand(["buildx", *rest])
    index = max(word_count - 1, 0)
    return ["buildx", *rest[:index], *flags, *rest[index:]]


def load_command(command_name: str) -> Command:
    """Import a subcommand's module, and return its Command."""
    module, _, name = read_row(find_row(command_name))[0].partition(":")
    path = f"sampan.cli.commands.{module}"
    __import__(path)
    command: Command = getattr(sys.modules[path], name)
    return command


def find_tls_files(flags: Flags, environment: dict[str, str]) -> TlsFiles | None:
    """Return the client's TLS files from flags and environment; None if TLS is off.

    The defaults are in DOCKER_CERT_PATH, else in the configuration directory. A missing default
    client certificate or key is "".
    """
    verify = flags.get_bool("tlsverify") or bool(environment.get("DOCKER_TLS_VERIFY"))
    if not (verify or flags.get_bool("tls")):
        return None

    from sampan.client.transport import TlsFiles

    directory = environment.get("DOCKER_CERT_PATH") or get_config_directory(environment)
    # The client certificate is optional.
    default_paths = (f"{directory}/cert.pem", f"{directory}/key.pem")
    cert, key = (path if os.access(path, os.F_OK) else "" for path in default_paths)
    ca = flags.get_text("tlscacert") or f"{directory}/ca.pem"
    return TlsFiles(
        ca, flags.get_text("tlscert") or cert, flags.get_text("tlskey") or key, verify=verify
    )


def _print_help_or_error(args: list[str]) -> int:
    """Print help or report an unknown subcommand, and return the exit status.

    Raises FlagError for an unknown flag after a command group.
    """
    from sampan.cli.usage import format_group_help, format_root_help, report_unknown_command

    if not args:
        sys.stdout.write(format_root_help(GLOBAL_FLAGS))
        return 0
    count = next((count for count in (2, 1) if " ".join(args[:count]) in GROUPS), 0)
    group = " ".join(args[:count])
    rest = args[count:]
    if group:
        if not rest or rest[0] in {"--help", "-h"}:
            sys.stdout.write(format_group_help(group))
            return 0
        if rest[0].startswith("-"):
            raise FlagError(f"unknown flag: {rest[0]}")
    return report_unknown_command(group, rest[0])


def _report_flag_error(command_name: str, usage: str, error: FlagError) -> int:
    """Print the error and the usage to stderr, and return status 125."""
    path = f"{PROGRAM} {command_name}".rstrip()
    sys.stderr.write(
        f"{error.message}\n\nUsage:  {path} {usage}\n\nRun '{path} --help' for more information\n"
    )
    return FLAG_ERROR_STATUS


def _report_argument_count(command_name: str, command: Command, message: str) -> int:
    """Print the usage error for a wrong number of arguments, and return status 1."""
    path = f"{PROGRAM} {command_name}"
    verb = "See" if command.max_args is None else "Run"
    sys.stderr.write(
        f"{PROGRAM}: '{path}' {message}\n\nUsage:  {path} {command.usage}\n\n"
        f"{verb} '{path} --help' for more information\n"
    )
    return 1


def _report_failure(command_name: str, command: Command, error: SampanError) -> int:
    """Print the error and its hint to stderr, and return the exit status.

    An Exit has its own status and no hint; other errors get the command's `failure_status`.
    """
    if isinstance(error, Exit):
        if error.message:
            sys.stderr.write(error.message + "\n")
        return error.status
    if command.failure_status == FLAG_ERROR_STATUS:
        sys.stderr.write(
            f"{PROGRAM}: {error.message}\n\n"
            f"Run '{PROGRAM} {command_name} --help' for more information\n"
        )
    else:
        sys.stderr.write(error.message + "\n")
    if error.hint:
        sys.stderr.write(f"Hint: {error.hint}\n")
    return command.failure_status


def _run_subcommand(context: Context, command_name: str, arguments: list[str]) -> int:
    """Parse a subcommand's arguments, run it, and return its status; errors are printed.

    Also handles --help, an unknown subcommand of a group, the argument count and content trust, and
    sets `context.command_name`.
    """
    command = load_command(command_name)
    try:
        argv = ["--", *arguments] if command.raw else arguments
        flags, rest = parse(command.flags, argv, interspersed=command.interspersed)
    except FlagError as error:
        return _report_flag_error(command_name, command.usage, error)
    except SampanError as error:  # a well-formed value that is not supported
        return _report_failure(command_name, command, error)
    if flags.get_bool("help"):
        from sampan.cli.usage import format_command_help

        sys.stdout.write(format_command_help(command_name, command))
        return 0
    if (
        rest
        and command_name in GROUPS
        and not command.raw
        and not find_row(f"{command_name} {rest[0]}")
    ):
        from sampan.cli.usage import report_unknown_command

        return report_unknown_command(command_name, rest[0])
    if not command.raw and (message := command.find_arg_count_error(len(rest))):
        return _report_argument_count(command_name, command, message)
    context.command_name = command_name
    try:
        _check_content_trust(context, command, flags)
        return command.run(context, flags, rest)
    except SampanError as error:
        sys.stdout.flush()
        return _report_failure(command_name, command, error)


def read_host(flags: Flags) -> str:
    """Return the value of -H, or "". Raises Exit if -H is repeated or combined with --context."""
    hosts = flags.get_list("host")
    if len(hosts) > 1:
        raise Exit(1, "Specify only one -H")
    if hosts and flags.get_text("context"):
        raise Exit(1, "conflicting options: cannot specify both --host and --context")
    return "".join(hosts)


def _check_log_level(flags: Flags) -> None:
    """Raise Exit unless --log-level is one of `LOG_LEVELS`, in any letter case."""
    level = flags.get_text("log-level")
    if level.lower() not in LOG_LEVELS:
        raise Exit(1, f"unable to parse logging level: {level}")


def _check_content_trust(context: Context, command: Command, flags: Flags) -> None:
    """Raise SampanError if content trust is requested, because Sampan cannot verify signatures.

    Only commands with --disable-content-trust are checked. That flag overrides
    DOCKER_CONTENT_TRUST.
    """
    if not any(flag.name == DISABLE_TRUST_FLAG for flag in command.flags):
        return
    is_requested = context.environment.get("DOCKER_CONTENT_TRUST", "").lower() in {"1", "t", "true"}
    if flags.is_set(DISABLE_TRUST_FLAG):
        is_requested = not flags.get_bool(DISABLE_TRUST_FLAG)
    if is_requested:
        raise SampanError(
            "content trust is not supported: signatures can't be checked",
            hint=(
                f"to skip verification, pass --{DISABLE_TRUST_FLAG}, "
                "or set DOCKER_CONTENT_TRUST=0 for all commands"
            ),
        )


def main(arguments: list[str], environment: dict[str, str]) -> int:
    """Run one command line and return its exit status.

    Handles --version and help itself, and prints errors to stderr instead of raising them.
    """
    try:
        flags, args = parse(GLOBAL_FLAGS, arguments, interspersed=False)
        if flags.get_bool("version"):
            sys.stdout.write(_format_version())
            return 0
        if flags.get_bool("help"):
            args = []
        elif args[:1] == ["help"]:
            args = [*args[1:], "--help"] if args[1:] else []
        if args[0:1] == ["buildx"] and args[1:2] and args[1][0:1] == "-":
            args = _move_buildx_flags(args)
        command_name, word_count = find_subcommand(args)
        if not command_name:
            return _print_help_or_error(args)
        _check_log_level(flags)
        context = Context(
            environment,
            host=read_host(flags),
            context_flag=flags.get_text("context"),
            tls=find_tls_files(flags, environment),
            config_dir=flags.get_text("config"),
            debug=flags.get_bool("debug"),
        )
    except FlagError as error:
        return _report_flag_error("", "[OPTIONS] COMMAND [ARG...]", error)
    except Exit as error:
        sys.stderr.write(error.message + "\n")
        return error.status
    return _run_subcommand(context, command_name, args[word_count:])


def _configure_stdout_encoding() -> None:
    """Prevent encoding errors on stdout in an ASCII locale or from undecodable arguments."""
    if isinstance(sys.stdout, io.TextIOWrapper):
        is_unicode = sys.stdout.encoding in {"utf-8", "ascii"}
        sys.stdout.reconfigure(
            encoding="utf-8" if is_unicode else None,
            errors="surrogateescape" if is_unicode else "backslashreplace",
        )


def entry() -> int:
    """Run the CLI on `sys.argv`, and return the exit status or exit the process directly.

    Interpreter shutdown is skipped for Compose commands and when no loaded module needs cleanup.
    Ctrl-C results in status 130, and a broken output pipe in 141, both without a message.
    """
    import gc

    gc.freeze()  # scanning the objects from interpreter startup would take a millisecond
    _configure_stdout_encoding()
    try:
        status = main(sys.argv[1:], dict(os.environ))
        sys.stdout.flush()
    except KeyboardInterrupt:
        status = INTERRUPTED_STATUS
    except BrokenPipeError:
        os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
        status = 141  # 128 + SIGPIPE, as if the signal had killed the process
    if COMPOSE_MODULE in sys.modules or not MODULES_WITH_CLEANUP & sys.modules.keys():
        sys.stderr.flush()
        os._exit(status)  # module teardown would take as long as a request
    gc.freeze()  # otherwise interpreter shutdown scans all loaded objects several times
    return status
