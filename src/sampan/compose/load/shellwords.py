"""Splitting a command line into words, as Docker Compose does: no expansion of any kind.

Quotes group; a backslash escapes the next character (`\\n` and `\\t` are the control
characters), but not inside single quotes. Backticks and `$(...)` also group, and remain in the
word. An unquoted `;`, `&`, `|`, `<` or `>` silently ends the command.
"""

from sampan.errors import InvalidArgument

_CONTROLS = {"t": "\t", "n": "\n"}
_SPACES = " \t\r\n"


class BadCommandLine(InvalidArgument):
    def __init__(self, text: str) -> None:
        super().__init__(f"invalid command line string: {text}")


def split(text: str) -> tuple[str, ...]:
    """Split a command line into words. Raises BadCommandLine for an open quote or bracket."""
    words: list[str] = []
    current = ""
    started = False
    escaped = False
    quote = ""  # the character that closes the current group: " ' ` or )
    for char in text:
        if escaped:
            current = current + _CONTROLS.get(char, char)
            started = True
            escaped = False
        elif char == "\\" and quote != "'":
            escaped = True
        elif quote:
            if char == quote:
                quote = ""
                started = True
                current += char if char in "`)" else ""
            else:
                current += char
        elif char in _SPACES:
            if started:
                words.append(current)
            current = ""
            started = False
        elif char in "'\"`":
            quote = char
            current += char if char == "`" else ""
        elif char == "(" and current.endswith("$"):
            quote = ")"
            current += char
        elif char in "()":
            raise BadCommandLine(text)
        elif char in ";&|<>":
            started = started and not (char == ">" and current[:1].isdecimal())
            break
        else:
            current = current + char
            started = True
    if quote or escaped:
        raise BadCommandLine(text)
    return (*words, current) if started else tuple(words)
