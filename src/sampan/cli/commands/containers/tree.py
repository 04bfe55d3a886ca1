"""`diff`, `top` and `export`: a container's changed files, processes and file system."""

import sys

from sampan.cli.command import Command, Exit
from sampan.cli.commands.containers.lifecycle import container_path
from sampan.cli.context import Context
from sampan.cli.output import align_columns
from sampan.lib.text.flags import Flag, Flags

_CHANGE_KINDS = ("C", "A", "D")
TOP_MIN_WIDTH = 20


def run_diff(context: Context, _flags: Flags, names: list[str]) -> None:
    """Print each changed path of a container, prefixed with C, A or D."""
    for change in context.client.get(container_path(names[0], "/changes")) or ():
        context.out(f"{_CHANGE_KINDS[change['Kind']]} {change['Path']}\n")


def run_top(context: Context, _flags: Flags, args: list[str]) -> None:
    """Print a container's processes as a table; further arguments are passed to `ps`."""
    name, *options = args
    query = [("ps_args", " ".join(options))] if options else []
    process_list = context.client.get(container_path(name, "/top"), query)
    lines = [process_list["Titles"], *(process_list["Processes"] or ())]
    context.out(align_columns(lines, min_width=TOP_MIN_WIDTH))


def run_export(context: Context, flags: Flags, names: list[str]) -> None:
    """Write a container's file system as a tar archive to --output or stdout.

    Raises Exit if the archive would go to a terminal.
    """
    from sampan.cli.archive import save_body

    target = flags.get_text("output")
    if not target and sys.stdout.isatty():
        raise Exit(1, "cowardly refusing to save to a terminal. Use the -o flag or redirect")
    save_body(context.client.call("GET", container_path(names[0], "/export")), target)


DIFF = Command(run_diff, "CONTAINER")
TOP = Command(run_top, "CONTAINER [ps OPTIONS]", min_args=1, max_args=None, interspersed=False)
EXPORT = Command(
    run_export,
    "[OPTIONS] CONTAINER",
    flags=(Flag("-o, --output string", "Write to a file, instead of STDOUT"),),
)
