"""Completion candidates for flags, values and arguments, from the subcommands' flag tables."""

from __future__ import annotations

from sampan.cli.completion.kinds import OF_OWN_REPOSITORY, get_value_kind
from sampan.cli.completion.sources import list_candidates
from sampan.lib.text.flags import HELP

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from sampan.cli.command import Command
    from sampan.cli.commands.compose.main import Verb
    from sampan.cli.context import Context
    from sampan.lib.text.flags import Flag


class Completion:
    """The candidates for one word, and the shell directive for the last output line."""

    def __init__(self, candidates: Iterable[tuple[str, str]] = (), also: str = "none") -> None:
        self.found = list(candidates)
        self.also = also

    def lines(self, current: str) -> list[str]:
        """Return the sorted candidates that start with `current`, then the directive."""
        fitting = sorted({(word, text) for word, text in self.found if word.startswith(current)})
        words = [f"{word}\t{text}".rstrip("\t") for word, text in fitting]
        return [*words, f":{self.also}"]


def complete_kind(context: Context, kind: str) -> Completion:
    """Return the shell completions for a kind of value, such as containers or files."""
    also = next((name for name in ("files", "folders") if name in kind), "none")
    if also == "none" and (":" in kind or kind.endswith("=")):
        also = "nospace"
    return Completion(list_candidates(context, kind), also)


def list_flags(flags: Sequence[Flag]) -> Completion:
    """Return the visible flags and `--help` as shell completions."""
    shown = [flag for flag in (*flags, HELP) if flag is HELP or not flag.hidden]
    return Completion((f"--{flag.name}", flag.text.partition("\n")[0]) for flag in shown)


def complete_value(
    context: Context, flag: Flag, row: str = "", words: Sequence[str] = ()
) -> Completion:
    """Return the completions for a flag's value, which follows `words` in a subcommand."""
    names_repository = any(word.partition("=")[0] == "--from" for word in words)
    if names_repository and flag.name in OF_OWN_REPOSITORY:
        return Completion()
    return complete_kind(context, get_value_kind(row, flag.name))


class WordScan:
    """A scanner for completed words that tracks arguments and a flag that expects a value."""

    def __init__(self, flags: Sequence[Flag], *, interspersed: bool) -> None:
        self._long = {flag.name: flag for flag in (*flags, HELP)}
        self._short = {flag.short: flag for flag in flags if flag.short}
        self._interspersed = interspersed
        self.arguments: list[str] = []
        self.only_arguments = False
        self.waiting: Flag | None = None

    def flag_of(self, word: str) -> Flag | None:
        """Return the flag that `word` names: `--name`, or the last letter of `-abc`."""
        return self._long.get(word[2:]) if word[:2] == "--" else self._short.get(word[-1:])

    def take(self, word: str) -> None:
        """Classify the next word as an argument, a flag, or the value of a flag."""
        if self.waiting is not None:
            self.waiting = None
        elif self.only_arguments or not word.startswith("-") or word == "-":
            self.arguments.append(word)
            self.only_arguments |= not self._interspersed
        elif word == "--":
            self.only_arguments = True
        elif "=" not in word:
            flag = self.flag_of(word)
            self.waiting = None if flag is None or flag.kind == "bool" else flag


def complete_command(
    context: Context, row: str, command: Command | Verb, words: Sequence[str], current: str
) -> Completion | int:
    """Return candidates if `current` is a flag or its value, else its index as an argument."""
    scan = WordScan(command.flags, interspersed=command.interspersed)
    for word in words:
        scan.take(word)
    if scan.waiting is not None:
        return complete_value(context, scan.waiting, row, words)
    if current.startswith("-") and not scan.only_arguments:
        name, equals, _ = current.partition("=")
        flag = scan.flag_of(name) if equals else None
        if flag is None:
            return list_flags(command.flags)
        inner = complete_value(context, flag, row, words)
        return Completion(((f"{name}={word}", text) for word, text in inner.found), inner.also)
    return len(scan.arguments)
