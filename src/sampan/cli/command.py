"""Subcommand definitions, and the exception that exits the CLI with a status.

A subcommand's module defines a `Command`: usage, flags, argument count and `run`. `run` receives
the context, the flags and the arguments, and returns the exit status, or None for 0.
"""

from __future__ import annotations

import sys

from sampan.errors import SampanError
from sampan.lib.program_name import PROGRAM

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from sampan.cli.context import Context
    from sampan.lib.text.flags import Flag, Flags

__all__ = ["PROGRAM", "Command", "Exit", "check_terminal"]
_FROM_USAGE = -1


class Command:
    """The definition of a subcommand.

    `usage` is the text after the subcommand's name. It determines the argument count, unless
    `max_args` (None for unlimited) is given, together with `min_args`. `interspersed` is false for
    subcommands that pass everything after their first argument to a program. `failure_status` is
    the exit status of a failed request; `run` uses 125 to distinguish it from the program's status.
    A `raw` subcommand receives its arguments unparsed.
    """

    def __init__(
        self,
        run: Callable[[Context, Flags, list[str]], int | None],
        usage: str,
        *,
        flags: Sequence[Flag] = (),
        min_args: int = 0,
        max_args: int | None = _FROM_USAGE,
        interspersed: bool = True,
        failure_status: int = 1,
        description: str = "",
        raw: bool = False,
    ) -> None:
        self._run = run
        self.usage = usage
        self.flags = flags
        self.min_args, self.max_args = (
            count_arguments(usage) if max_args == _FROM_USAGE else (min_args, max_args)
        )
        self.interspersed = interspersed
        self.failure_status = failure_status
        self.description = description
        self.raw = raw

    def run(self, context: Context, flags: Flags, arguments: list[str]) -> int:
        """Run the subcommand and return its exit status."""
        return self._run(context, flags, arguments) or 0

    def find_arg_count_error(self, count: int) -> str:
        """Return the message for a wrong number of arguments, or "" if `count` is right."""
        min_args = self.min_args
        max_args = self.max_args
        if count >= min_args and (max_args is None or count <= max_args):
            return ""
        if max_args == 0:
            return "accepts no arguments"
        if max_args is None:
            return f"requires at least {_format_argument_count(min_args)}"
        if min_args == max_args:
            return f"requires {_format_argument_count(min_args)}"
        if min_args == 0:
            return f"requires at most {_format_argument_count(max_args)}"
        return f"requires at least {min_args} and at most {_format_argument_count(max_args)}"


def count_arguments(usage: str) -> tuple[int, int | None]:
    """Return the minimum and maximum argument counts for a usage such as "NAME [NAME...]"."""
    tokens = [part for part in usage.split() if part != "[OPTIONS]"]
    required = sum(not token.startswith("[") for token in tokens)
    return required, None if "..." in usage else len(tokens)


def _format_argument_count(count: int) -> str:
    return f"{count} argument" if count == 1 else f"{count} arguments"


class Exit(SampanError):
    """An error that exits the CLI with `status` and prints the message, if any, to stderr."""

    def __init__(self, status: int, message: str = "") -> None:
        super().__init__(message)
        self.status = status


def check_terminal(is_required: object) -> None:
    """Raise Exit if `is_required` is true and stdin is not a terminal."""
    if is_required and not sys.stdin.isatty():
        raise Exit(1, "the input device is not a TTY")
