# ruff: noqa: INP001 - a script
"""Read the help of every command of the Sampan that this Python imports.

python help_pages.py FOLDER VERSION     writes a manual page for each
python help_pages.py                    lists the commands and their flags
"""

import gzip
import io
import re
import sys
from collections.abc import Iterator, Sequence
from contextlib import redirect_stdout, suppress
from pathlib import Path

from sampan.cli.main import main

Words = tuple[str, ...]
HEADING = re.compile(r"(\w[\w ]*):")
FLAG = re.compile(r"(?m)^ {2,8}(?:-\w(?: \S+)?, )?(--[a-z][a-z0-9-]*)")
ITEM = re.compile(r" {2,6}(\S.*?)(?: {2,}(.*))?")


def read_sections(text: str) -> dict[str, list[str]]:
    """Return a help text's lines by their headings; "" has the usage and the description."""
    sections: dict[str, list[str]] = {"": []}
    lines = sections[""]
    for line in text.splitlines():
        if heading := HEADING.fullmatch(line):
            lines = sections.setdefault(heading[1], [])
        else:
            lines.append(line)
    return sections


def read_items(lines: Sequence[str]) -> list[tuple[str, str]]:
    """Return a section's flags or commands with their texts; a plain sentence has no name."""
    items: list[tuple[str, str]] = []
    for line in filter(str.strip, lines):
        if (item := ITEM.fullmatch(line)) and item[1] == "COMMAND":
            continue
        if item:
            items.append((item[1], item[2] or ""))
        elif items and line.startswith(" "):
            items[-1] = (items[-1][0], f"{items[-1][1]} {line.strip()}".strip())
        else:
            items.append(("", line.strip()))
    return items


def list_commands(text: str) -> list[str]:
    """Return the subcommands that a help text lists."""
    takes_one = "COMMAND" in text.partition("\n")[0]
    return [
        name
        for heading, lines in read_sections(text).items()
        if "Commands" in heading or (heading == "Arguments" and takes_one)
        for name, _ in read_items(lines)
        if re.fullmatch(r"[a-z][a-z0-9-]+", name)
    ]


def collect_help(words: Words = ()) -> dict[Words, str]:
    """Return the help of a command and of all commands below it."""
    with redirect_stdout(io.StringIO()) as text, suppress(SystemExit):  # argparse exits
        main([*words, "--help"], {})
    found = {words: text.getvalue()}
    for name in list_commands(text.getvalue()):
        if name not in words:  # a verb that reads its words itself repeats its own help
            found |= collect_help((*words, name))
    return found


def list_offers(texts: dict[Words, str]) -> Iterator[str]:
    """Yield each command, and each command with each of its flags."""
    for words, text in texts.items():
        yield from (" ".join((*words, flag)) for flag in ("", *FLAG.findall(text)))


def escape(text: str) -> str:
    """Return a line whose hyphens and quotes can be copied from the page into a shell."""
    text = text.replace("\\", "\\e").replace("-", "\\-")
    return "\\&" + text.replace("'", "\\(aq").replace("`", "\\(ga")


def render_examples(lines: Sequence[str]) -> Iterator[str]:
    """Yield each example's comment, and below it the command as one unbroken line."""
    for line in lines:
        if line.startswith("  # "):
            yield f".PP\n{escape(line.removeprefix('  # '))}:"
        elif line.startswith("  "):
            yield f".RS 4\n.nf\n{escape(line.strip())}\n.fi\n.RE"


def render_page(words: Words, texts: dict[Words, str], version: str) -> Iterator[str]:
    """Yield the lines of a command's page, in man(7)'s language."""
    name, sections = "-".join(("sampan", *words)), read_sections(texts[words])
    usage, _, about = "\n".join(sections.pop("")).partition("\n\n")
    summary = " ".join(about.strip().partition("\n\n")[0].split()) or " ".join(words)
    yield f'.TH {name.upper()} 1 "" "Sampan {version}" "Sampan Manual"\n.nh\n.ad l'
    yield f".SH NAME\n{escape(name)[2:]} \\- {escape(summary)}"
    yield f".SH SYNOPSIS\n{escape(' '.join(usage.split()[1:]))}"
    if "\n\n" in about.strip():
        yield ".SH DESCRIPTION"
        yield from (escape(line) if line else ".PP" for line in about.strip().splitlines())
    for heading, lines in sections.items():
        yield f'.SH "{heading.upper()}"'
        if heading == "Examples":
            yield from render_examples(lines)
            continue
        for item, text in read_items(lines):
            yield f".TP\n.B {escape(item)}\n{escape(text)}" if item else f".PP\n{escape(text)}"
    near = [other for other in texts if other and other[:-1] == words] + [words[:-1]] * bool(words)
    yield '.SH "SEE ALSO"'
    yield from (f".BR {escape('-'.join(('sampan', *other)))} (1)," for other in near)
    yield "and the manual in /usr/share/doc/sampan, beginning with start.md."


def write_pages(folder: Path, version: str, texts: dict[Words, str]) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    for words in texts:
        page = "\n".join(render_page(words, texts, version)) + "\n"
        path = folder / f"{'-'.join(('sampan', *words))}.1.gz"
        path.write_bytes(gzip.compress(page.encode(), mtime=0))


if __name__ == "__main__":
    if len(sys.argv) > 1:
        write_pages(Path(sys.argv[1]), sys.argv[2], collect_help())
    else:
        sys.stdout.writelines(f"{line}\n" for line in list_offers(collect_help()))
