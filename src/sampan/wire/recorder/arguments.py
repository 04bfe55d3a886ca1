"""Remove a command's arguments from an error text, for alerts and restricted sockets. Pure.

A runtime's error quotes only the program. After a quoting mistake or a misplaced option, however,
the "program" is a whole command line or `--env=KEY=VALUE`.
"""

from sampan.lib.text.lazy_regex import compile_lazily

_PROGRAM = r"[\w./][\w./+-]*"
_PLAIN_PROGRAM = compile_lazily(_PROGRAM)
# Up to the end of the text, which may repeat the command line or truncate it.
_QUOTED_COMMAND_LINE = compile_lazily(
    rf'(?s)(exec: "|exec container process[^`]{{0,40}}`)(?!(?:{_PROGRAM})?["`]).*'
)


def is_plain_program(name: str) -> bool:
    """Return whether a command's first word is only a name or a path, and so may be shown."""
    return bool(_PLAIN_PROGRAM.fullmatch(name))


def hide_arguments(text: str) -> str:
    return _QUOTED_COMMAND_LINE.sub("its command could not be executed", text)
