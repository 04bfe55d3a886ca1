"""What may stand at the end of a command line that isn't finished, by the verbs' own flag tables.

The answer is what `sampan __complete WORDS..` prints for the shells:

    <word>[TAB<description>]      one line for each candidate
    :none | :nospace | :files | :folders

The last line says what else the shell may offer: nothing; nothing, and no space behind the word;
names of files; names of directories.
"""

from __future__ import annotations

from sampan.cli.completion.words import (
    Completion,
    Scan,
    complete_command,
    complete_kind,
    complete_value,
    list_flags,
)
from sampan.cli.flags import FlagError, parse
from sampan.cli.verbs import ALIASES, GROUPS, MOST_WORDS, VERBS, find_row, list_spellings

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence

    from sampan.cli.context import Context
    from sampan.cli.flags import Flag


def _verbs(group: str = "") -> Completion:
    known = {**{words: VERBS[row][1] for words, row in list_spellings().items()}, **GROUPS}
    found = [(*words.rpartition(" "), text) for words, text in known.items() if words[0] != "_"]
    return Completion([(word, text) for before, _, word, text in found if before == group])


def complete(context: Context, flags: Sequence[Flag], words: Sequence[str]) -> Completion:
    """For the last of `words`; `flags` are the global ones."""
    *finished, current = words
    scan = Scan(flags, interspersed=False)
    for word in finished:
        scan.take(word)
    if scan.waiting is not None:
        return complete_value(context, scan.waiting)
    verb = scan.arguments
    if not verb:
        return list_flags(flags) if current.startswith("-") else _verbs()
    if " ".join(verb) in GROUPS and not current.startswith("-"):
        return _verbs(" ".join(verb))
    for count in range(MOST_WORDS, 0, -1):
        spelling = " ".join(verb[:count])
        row = find_row(ALIASES.get(spelling, spelling)) if len(verb) >= count else ""
        if row:
            return _in_verb(context, row, verb[count:], current)
    return Completion()


def _in_verb(context: Context, row: str, words: Sequence[str], current: str) -> Completion:
    if row == "compose":
        from sampan.cli.completion.compose import complete_compose

        return complete_compose(context, words, current)
    if row.startswith("hub") and current.startswith("-"):
        return Completion(list_hub_flags([*row.split()[1:], *words]))
    from sampan.cli.main import load

    found = complete_command(context, row, load(row), words, current)
    if isinstance(found, Completion):
        return found
    kinds = VERBS[row][2].split()
    kind = kinds[min(found, len(kinds) - 1)]
    return complete_kind(context, kind.removeprefix("-"))


def global_words(flags: Sequence[Flag], words: Sequence[str]) -> list[str]:
    """The leading words that are global flags with their values; none if they aren't right."""
    try:
        _, rest = parse(flags, words, interspersed=False)
    except FlagError:
        return []
    return list(words[: len(words) - len(rest)])


def list_hub_flags(words: Sequence[str]) -> list[tuple[str, str]]:
    """Those of `hub`, or of the command below it that `words` name, with what help says."""
    try:
        module = __import__("sampan.hub.commandline", fromlist=["list_flags"])
    except ModuleNotFoundError:  # the extra `hub` isn't installed
        return []
    found: list[tuple[str, str]] = module.list_flags(list(words))
    return found
