"""Sampan's own tables, fitted to the width of a terminal.

If a table is too wide, its widest columns move below their rows:

    NAME              TARGET
    shop.example.com  shop-web-1:80
      Certificate: Let's Encrypt, until 2027-03-30

Piped output, `--format` and the tables that Docker also has are never changed.
"""

from __future__ import annotations

from _collections_abc import Sequence

from sampan.cli.output import Listing, align_columns
from sampan.cli.screen.line_width import measure_width, wrap_words
from sampan.cli.terminal import get_size

_NARROW_GAP = 2


class FittedListing(Listing):
    """A listing whose default table fits the terminal."""

    __slots__ = ()

    def _align(self, lines: Sequence[Sequence[str]]) -> str:
        return format_fitted_table(lines)


def format_fitted_table(lines: Sequence[Sequence[str]]) -> str:
    """Format a table, whose first line has the headings, for standard output."""
    table = align_columns(lines)
    columns = get_size(1)[1]
    if not columns or max(map(measure_width, table.splitlines())) <= columns:
        return table
    headings = lines[0]
    kept = _choose_columns(lines, columns)
    narrow_lines = [[" ".join(cells[index].split()) for index in kept] for cells in lines]
    heading, *rows = align_columns(narrow_lines, min_width=0, gap=_NARROW_GAP).splitlines()
    output = [heading]
    for row, cells in zip(rows, lines[1:], strict=True):
        output.append(row.rstrip())
        for index, cell in enumerate(cells):
            if cell and index not in kept:
                output += wrap_words(f"  {headings[index].capitalize()}: {cell}", columns, "    ")
    return "".join(f"{line}\n" for line in output)


def _choose_columns(lines: Sequence[Sequence[str]], columns: int) -> list[int]:
    """Return the indexes of the table columns that fit side by side.

    The first column always remains. Empty columns are dropped first, and then the widest.
    """
    widths = [max(map(measure_width, cells)) for cells in zip(*lines, strict=True)]
    is_empty = [not any(cells[1:]) for cells in zip(*lines, strict=True)]
    others = sorted(range(1, len(widths)), key=lambda index: (is_empty[index], widths[index]))
    while others and widths[0] + sum(widths[index] + _NARROW_GAP for index in others) > columns:
        others.pop()
    return [0, *sorted(others)]
