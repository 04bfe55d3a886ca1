"""`daemon`: runs the engine in this process, which parses its own flags."""

from sampan.cli.command import Command
from sampan.cli.context import Context
from sampan.lib.text.flags import Flags


def run_daemon(context: Context, _flags: Flags, args: list[str]) -> int:
    """Run the daemon's entry point with `args` and return its status; --help adds examples."""
    # Imported by name, because the command line may not depend on the daemon.
    module = __import__("sampan.daemon.main", fromlist=["entry"])
    status = int(module.entry(args))
    if status == 0 and "--help" in args:
        from sampan.cli.commands.help.sections import format_help_sections

        context.out(format_help_sections("daemon"))
    return status


DAEMON = Command(run_daemon, "[OPTIONS]", raw=True)
