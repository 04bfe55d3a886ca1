"""The lines of a help text that list options, in Docker's layout.

One column of `-s, --name kind`, one of explanations, wrapped at 80 columns.
"""

from __future__ import annotations

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

WIDTH = 80
MIN_DESCRIPTION_WIDTH = 24


def format_option(name: str, short: str, kind: str) -> str:
    """Format an option as an indented `-s, --name kind`; `kind` is "" for a switch.

    Without a short form, spaces keep `--name` in the same column.
    """
    head = f"  -{short}, --{name}" if short else f"      --{name}"
    return f"{head} {kind}".rstrip()


def lay_out_options(entries: Sequence[tuple[str, str]]) -> list[str]:
    """Return the lines of a two-column table of options and wrapped explanations.

    Lines have WIDTH columns, but the explanations get at least MIN_DESCRIPTION_WIDTH.
    """
    column = max((len(option) for option, _ in entries), default=0) + 3
    lines = []
    for option, text in entries:
        first, *continuation = wrap(text, max(MIN_DESCRIPTION_WIDTH, WIDTH - column))
        lines.append(option.ljust(column) + first)
        lines += [" " * column + line for line in continuation]
    return lines


def wrap(text: str, width: int) -> list[str]:
    """Break a text at spaces into lines of at most `width`, keeping its own line breaks.

    A longer word is not split, and empty text yields one empty line.
    """
    lines: list[str] = []
    for paragraph in text.split("\n"):
        lines += _wrap_words(paragraph.split(" "), width)
    return lines


def _wrap_words(words: Iterable[str], width: int) -> list[str]:
    """Fill lines of at most `width` with the words; always return at least one line."""
    lines = []
    line = ""
    for word in words:
        if line and len(line) + 1 + len(word) > width:
            lines.append(line)
            line = word
        else:
            line = f"{line} {word}" if line else word
    return [*lines, line]
