"""Completion candidates for flags, values and arguments, from the subcommands' flag tables."""

from __future__ import annotations

from sampan.cli.completion.kinds import DEFAULT_REPOSITORY_FLAGS, get_value_kind
from sampan.cli.completion.sources import list_candidates
from sampan.lib.text.flags import HELP

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from sampan.cli.command import Command
    from sampan.cli.commands.compose.main import ComposeSubcommand
    from sampan.cli.context import Context
    from sampan.lib.text.flags import Flag


class Completion:
    """The candidates for one word, and the shell directive for the last output line."""

    def __init__(self, candidates: Iterable[tuple[str, str]] = (), directive: str = "none") -> None:
        self.candidates = list(candidates)
        self.directive = directive

    def format_lines(self, current: str) -> list[str]:
        """Return the sorted candidates that start with `current`, then the directive.

        Duplicates are dropped, and a description follows its word after a tab.
        """
        matching = sorted(
            {(word, text) for word, text in self.candidates if word.startswith(current)}
        )
        lines = [f"{word}\t{text}".rstrip("\t") for word, text in matching]
        return [*lines, f":{self.directive}"]


def complete_kind(context: Context, kind: str) -> Completion:
    """Return the shell completions for a kind of value, such as containers or files.

    The directive is `files` or `folders` if the kind includes that, else `nospace` if a word
    continues after `:` or `=`, else `none`.
    """
    directive = next((name for name in ("files", "folders") if name in kind), "none")
    if directive == "none" and (":" in kind or kind.endswith("=")):
        directive = "nospace"
    return Completion(list_candidates(context, kind), directive)


def list_flags(flags: Sequence[Flag]) -> Completion:
    """Return the visible flags and `--help` as shell completions."""
    visible = [flag for flag in (*flags, HELP) if flag is HELP or not flag.hidden]
    return Completion((f"--{flag.name}", flag.help_text.partition("\n")[0]) for flag in visible)


def complete_value(
    context: Context, flag: Flag, command_name: str = "", words: Sequence[str] = ()
) -> Completion:
    """Return the completions for a flag's value, which follows `words` in a subcommand.

    After --from, flags that would query the default repository get no candidates.
    """
    has_from_flag = any(word.partition("=")[0] == "--from" for word in words)
    if has_from_flag and flag.name in DEFAULT_REPOSITORY_FLAGS:
        return Completion()
    return complete_kind(context, get_value_kind(command_name, flag.name))


class WordScanner:
    """A scanner for completed words that tracks arguments and a flag that expects a value."""

    def __init__(self, flags: Sequence[Flag], *, interspersed: bool) -> None:
        self._long = {flag.name: flag for flag in (*flags, HELP)}
        self._short = {flag.short: flag for flag in flags if flag.short}
        self._interspersed = interspersed
        self.arguments: list[str] = []
        self.only_arguments = False
        self.pending_flag: Flag | None = None

    def find_flag(self, word: str) -> Flag | None:
        """Return the flag that `word` names: `--name`, or the last letter of `-abc`."""
        return self._long.get(word[2:]) if word[:2] == "--" else self._short.get(word[-1:])

    def feed(self, word: str) -> None:
        """Classify the next word as an argument, a flag, or the value of a flag.

        A known non-boolean flag without `=` becomes `pending_flag`. After `--`, or after the first
        argument unless flags are interspersed, every word is an argument.
        """
        if self.pending_flag is not None:
            self.pending_flag = None
        elif self.only_arguments or not word.startswith("-") or word == "-":
            self.arguments.append(word)
            self.only_arguments |= not self._interspersed
        elif word == "--":
            self.only_arguments = True
        elif "=" not in word:
            flag = self.find_flag(word)
            self.pending_flag = None if flag is None or flag.kind == "bool" else flag


def complete_command(
    context: Context,
    command_name: str,
    command: Command | ComposeSubcommand,
    words: Sequence[str],
    current: str,
) -> Completion | int:
    """Return candidates if `current` is a flag or its value, else its index as an argument."""
    scan = WordScanner(command.flags, interspersed=command.interspersed)
    for word in words:
        scan.feed(word)
    if scan.pending_flag is not None:
        return complete_value(context, scan.pending_flag, command_name, words)
    if current.startswith("-") and not scan.only_arguments:
        name, equals, _ = current.partition("=")
        flag = scan.find_flag(name) if equals else None
        if flag is None:
            return list_flags(command.flags)
        inner = complete_value(context, flag, command_name, words)
        return Completion(
            ((f"{name}={word}", text) for word, text in inner.candidates), inner.directive
        )
    return len(scan.arguments)
