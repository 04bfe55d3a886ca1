"""Find the lines of a log that report a failure, among the stack traces that follow them. Pure."""

from collections.abc import Sequence

from sampan.lib.text.lazy_regex import compile_lazily

_MAX_ERROR_LINES = 3
_OMISSION = "…"
_ANSI_ESCAPES = compile_lazily(r"\x1b\[[0-9;?]*[A-Za-z]")
_ERROR = compile_lazily(
    r"(?i:(error|exception|fatal|panic)[:\])])|\b(ERROR|FATAL|CRITICAL|emerg|panicked)\b"
    r"|\wException\b|Error \[|level\W{1,4}(error|fatal)"
)
# Stack frames are indented, except in PHP. Node.js ends with the error's fields and its version.
_STACK_TRACE = compile_lazily(r"\s|$|#\d+ |\}\s*$|Emitted 'error' event|Node\.js v\d")


def strip_colors(line: str) -> str:
    return _ANSI_ESCAPES.sub("", line)


def find_final_message(lines: Sequence[str]) -> str:
    """Return the last line that is not part of a stack trace, or ""."""
    messages = (line for line in map(strip_colors, reversed(lines)) if not _STACK_TRACE.match(line))
    return next(messages, "")


def select_lines(lines: Sequence[str], tail: int) -> list[int]:
    """Return the indexes of the last `tail` lines, and of up to three distinct errors before them.

    The final message counts as an error, whatever its wording.
    """
    texts = list(map(strip_colors, lines))
    start = max(0, len(texts) - tail)
    final_message = find_final_message(texts)
    seen = set(texts[start:])
    errors: list[int] = []
    for index in reversed(range(start)):
        text = texts[index]
        if text in seen or _STACK_TRACE.match(text):
            continue
        if text == final_message or _ERROR.search(text):
            seen.add(text)
            errors.append(index)
        if len(errors) == _MAX_ERROR_LINES:
            break
    return [*reversed(errors), *range(start, len(texts))]


def make_excerpt(lines: Sequence[str], tail: int) -> list[str]:
    """Return the lines of `select_lines`, with "…" for each gap between them."""
    indexes = select_lines(lines, tail)
    excerpt: list[str] = []
    for index in indexes:
        if excerpt and index - 1 not in indexes:
            excerpt.append(_OMISSION)
        excerpt.append(lines[index])
    return excerpt
