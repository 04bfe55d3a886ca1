"""The tables of docs/reference/labels.md, made of the table that labels are checked against.

python -m arch.labels_page            to standard output
python -m arch.labels_page --write    into the page, between its two marks
"""

import sys
from collections.abc import Iterator
from pathlib import Path

from sampan.cli.commands.help.label_texts import INTERNAL_LABELS, REPLACEMENTS, TOPICS
from sampan.wire.extensions.labels import KNOWN_LABELS, PREFIX

PAGE = Path(__file__).parents[2] / "docs" / "reference" / "labels.md"
BEGIN = "<!-- made of wire/extensions/labels.py and cli/commands/help/label_texts.py -->"
END = "<!-- end -->"

SHORT_KEYS = {  # directly under `x-sampan`, with the settings that they stand for
    "update": "update.order",
    "share-volumes": "update.share-volumes",
}


def format_values(name: str) -> str:
    known = KNOWN_LABELS[PREFIX + name]
    words = ", ".join(f"`{word}`" for word in known.choices)
    return "; ".join(filter(None, [words, known.syntax]))


def format_row(*cells: str) -> str:
    return f"| {' | '.join(cells)} |".replace("|  |", "| |")


def list_label_lines() -> Iterator[str]:
    for topic, texts in TOPICS.items():
        yield from ("", f"## {topic}", "")
        yield from ("| label | applies to | values | default | effect |", "|---|---|---|---|---|")
        for name, text in texts.items():
            places = ", ".join(KNOWN_LABELS[PREFIX + name].object_types)
            default = text.default and f"`{text.default}`"
            yield format_row(
                f"`{PREFIX}{name}`", places, format_values(name), default, text.meaning
            )


def list_extension_lines() -> Iterator[str]:
    yield from ("", "## Keys of x-sampan", "", "| key | values | equivalent to |", "|---|---|---|")
    for name in REPLACEMENTS:
        values = format_values(name) + (", `recreate`" if name == "update.order" else "")
        yield format_row(f"`x-sampan.{name}`", values, f"`{PREFIX}{name}`")
    for key, name in SHORT_KEYS.items():
        yield format_row(f"`x-sampan.{key}`", "a single value", f"`x-sampan.{name}`")


def list_mark_lines() -> Iterator[str]:
    yield from ("", "## Labels that Sampan sets", "", "| label | purpose |", "|---|---|")
    for name, text in INTERNAL_LABELS.items():
        yield format_row(f"`{PREFIX}{name}`", text.meaning)


def make_tables() -> str:
    lines = [*list_label_lines(), *list_extension_lines(), *list_mark_lines()]
    return "\n".join([BEGIN, *lines, "", END])


def main() -> None:
    if sys.argv[1:] == ["--write"]:
        before, _, rest = PAGE.read_text().partition(BEGIN)
        PAGE.write_text(before + make_tables() + rest.partition(END)[2])
    else:
        sys.stdout.write(make_tables() + "\n")


if __name__ == "__main__":
    main()
