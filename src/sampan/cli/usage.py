"""Help texts from the verbs' tables, and the complaint about an unknown command.

For Docker's commands that Sampan doesn't have, the complaint says so instead of suggesting a typo.
"""

import sys

from sampan.cli.command import PROGRAM, Command
from sampan.cli.flags import Flag
from sampan.cli.hints import Iterable, Sequence
from sampan.cli.verbs import ALIASES, GROUPS, VERBS, find_row, list_spellings
from sampan.lib.optionlines import format_option, lay_out_options

COMMON = (
    "run",
    "exec",
    "ps",
    "build",
    "pull",
    "push",
    "images",
    "login",
    "logout",
    "version",
    "info",
)
_QUOTED = frozenset({"string"})
NOT_BUILT = {
    "buildx dap": "debugging builds is not supported",
    "buildx debug": "debugging builds is not supported",
    "buildx dial-stdio": "the builder is in the engine: see 'sampan system dial-stdio'",
    "buildx history import": "Docker Desktop shows builds: see 'sampan buildx history inspect'",
    "buildx history open": "Docker Desktop shows builds: see 'sampan buildx history inspect'",
    "buildx history trace": "builds have no traces: see 'sampan buildx history logs'",
    "buildx install": "not needed: 'sampan build' uses BuildKit already",
    "buildx policy": "build policies are not supported",
    "buildx stop": "the builder runs with the engine",
    "buildx uninstall": "'sampan build' always uses BuildKit's protocol",
    "checkpoint": "checkpoints of running containers are not supported",
    "compose alpha": "experimental commands are not supported",
    "compose bridge": "not supported: see 'sampan convert'",
    "compose publish": "not supported: see 'sampan compose push'",
    "plugin": "managed plugins are not supported",
    "trust": "content trust is not supported: signatures can't be checked",
}


def format_usage_line(words: str, command: Command) -> str:
    return f"Usage:  {PROGRAM} {words} {command.usage}".rstrip()


def _format_explanation(flag: Flag) -> str:
    """Return a flag's help text, followed by its default if it has one."""
    if flag.shown:
        return f"{flag.text} (default {flag.shown})"
    if flag.default in (None, "", False, 0):
        return flag.text
    if flag.default is True:
        return f"{flag.text} (default true)"
    if flag.kind in _QUOTED:
        return f'{flag.text} (default "{flag.default}")'
    return f"{flag.text} (default {flag.default})"


def format_flag_lines(flags: Sequence[Flag]) -> list[str]:
    shown = sorted((flag for flag in flags if not flag.hidden), key=lambda flag: flag.name)
    return lay_out_options([(_format_head(flag), _format_explanation(flag)) for flag in shown])


def _format_head(flag: Flag) -> str:
    """Format a flag's names and value type for the left column of the help."""
    kind = {"bool": "", "swap": "bytes"}.get(flag.kind, flag.kind)
    return format_option(flag.name, flag.short, kind)


def _list_spellings_of(row: str) -> list[str]:
    """Return all names by which the command `row` can be called, aliases included."""
    mains = [words for words, verb in list_spellings().items() if verb == row]
    managed = [words for words in mains if " " in words]
    aliases = [words for words, main in ALIASES.items() if main in mains]
    return managed + aliases + [words for words in mains if " " not in words]


def format_verb_help(words: str, command: Command) -> str:
    row = find_row(words)
    parts = [format_usage_line(words, command), "", command.description or VERBS[row][1]]
    spellings = _list_spellings_of(row)
    if len(spellings) > 1:
        names = ", ".join(f"{PROGRAM} {spelling}" for spelling in spellings)
        parts += ["", "Aliases:", f"  {names}"]
    if any(not flag.hidden for flag in command.flags):
        parts += ["", "Options:", *format_flag_lines(command.flags)]
    return "\n".join(parts) + "\n"


def _format_command_lines(verbs: Sequence[tuple[str, str]]) -> list[str]:
    """Format (name, summary) pairs as the aligned lines of a help text."""
    width = max(11, max(len(name) for name, _ in verbs) + 1)
    return [f"  {name.ljust(width)} {summary}" for name, summary in verbs]


def format_group_help(group: str) -> str:
    known = {**GROUPS, **{words: VERBS[row][1] for words, row in list_spellings().items()}}
    verbs = [
        (words.removeprefix(f"{group} "), summary)
        for words, summary in sorted(known.items())
        if words.rpartition(" ")[0] == group
    ]
    return "\n".join(
        [
            f"Usage:  {PROGRAM} {group} COMMAND",
            "",
            GROUPS[group],
            "",
            "Commands:",
            *_format_command_lines(verbs),
            "",
            f"Run '{PROGRAM} {group} COMMAND --help' for more information on a command.",
            "",
        ]
    )


def format_root_help(flags: Sequence[Flag]) -> str:
    common = list(COMMON)
    others = sorted(
        words
        for words in VERBS
        if " " not in words
        and words not in common
        and words not in GROUPS
        and not words.startswith("__")
    )
    return "\n".join(
        [
            f"Usage:  {PROGRAM} [OPTIONS] COMMAND",
            "",
            "A Docker-compatible container platform",
            "",
            "Common Commands:",
            *_format_command_lines([(words, VERBS[words][1]) for words in common]),
            "",
            "Management Commands:",
            *_format_command_lines(
                [(name, text) for name, text in GROUPS.items() if " " not in name]
            ),
            "",
            "Commands:",
            *_format_command_lines([(words, VERBS[words][1]) for words in others]),
            "",
            "Global Options:",
            *format_flag_lines(flags),
            "",
            f"Run '{PROGRAM} COMMAND --help' for more information on a command.",
            "",
        ]
    )


def find_nearest(word: str, known: Iterable[str]) -> str:
    """Return the word in `known` that `word` was probably meant to be, or ""."""
    from difflib import get_close_matches

    known = list(known)
    swapped = [name for name in known if sorted(name) == sorted(word)]
    return next(iter(swapped or get_close_matches(word, known, n=1, cutoff=0.6)), "")


def suggest(path: str, word: str, known: Iterable[str]) -> str:
    """Return a "Did you mean" line after an empty line, or "" if no command is near."""
    nearest = find_nearest(word, known)
    return f"\nDid you mean '{path} {nearest}'?\n" if nearest else ""


def _list_words(group: str) -> list[str]:
    """Return the commands that may follow the program's name, or a group's."""
    spellings = [*GROUPS, *list_spellings(), *ALIASES]
    found = [words.rpartition(" ") for words in spellings if words[0] != "_"]
    return [word for before, _, word in found if before == group]


def complain(group: str, word: str) -> int:
    """Report the unknown `word` after `group` ("" for the program); return the exit status."""
    words = f"{group} {word}".lstrip()
    if reason := NOT_BUILT.get(words) or NOT_BUILT.get(group):
        sys.stderr.write(f"{PROGRAM} {words}: {reason}\n")
        return 1
    path = f"{PROGRAM} {group}".rstrip()
    usage = f"\nUsage:  {path}\n" if group else ""
    sys.stderr.write(
        f"{PROGRAM}: unknown command: {path} {word}\n{suggest(path, word, _list_words(group))}"
        f"{usage}\nRun '{path} --help' for more information\n"
    )
    return 1
