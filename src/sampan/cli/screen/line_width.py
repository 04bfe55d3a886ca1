"""Cut and wrap text by terminal columns, so that a display knows how many rows it occupies.

Control characters are dropped, and a wide character counts as two columns.
"""

import unicodedata


def measure_width(text: str) -> int:
    """Return the number of columns that printable text occupies."""
    if text.isascii():
        return len(text)
    return sum(2 if unicodedata.east_asian_width(char) in {"W", "F"} else 1 for char in text)


def _make_printable(text: str) -> str:
    return "".join(filter(str.isprintable, text.expandtabs(4)))


def _cut(text: str, columns: int) -> str:
    text = text[: max(columns, 0)]
    while text and measure_width(text) > columns:
        text = text[:-1]
    return text


def fit_width(text: str, columns: int) -> str:
    """Cut or pad text to exactly `columns`."""
    text = _cut(_make_printable(text), columns)
    return text + " " * (columns - measure_width(text))


def wrap_words(text: str, columns: int, indent: str = "") -> list[str]:
    """Split text into lines of at most `columns`, at spaces where possible.

    Every line after the first begins with `indent`.
    """
    lines: list[str] = []
    for paragraph in text.splitlines():
        rest = _make_printable(paragraph)
        while rest:
            prefix = indent if lines else ""
            line = _cut(rest, columns - len(prefix)) or rest[0]
            whole_words = rest[: len(line) + 1].rpartition(" ")[0].rstrip()
            if line != rest and whole_words:
                line = whole_words
            lines.append(prefix + line)
            rest = rest[len(line) :].lstrip()
    return lines
