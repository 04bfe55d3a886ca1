"""`--chmod`: octal digits, or chmod(1)'s symbols (`u=rwX,go=rX`, `+x`). Pure.

A symbolic mode modifies the file's current mode. `X` means `x` for directories and for files that
already have an execute bit. A clause without `u`, `g` or `o` applies to all three.
"""

import re
from collections.abc import Callable

from sampan.errors import InvalidArgument

ModeChange = Callable[[int, bool], int]  # (mode, is_directory) -> mode

_OCTAL = re.compile(r"[0-7]{1,5}")
_CLAUSE = re.compile(r"([ugoa]*)((?:[-+=][rwxXstugo]*)+)")
_ACTION = re.compile(r"([-+=])([rwxXstugo]*)")
_SHIFTS = {"u": 6, "g": 3, "o": 0}
_BITS = {"r": 4, "w": 2, "x": 1}
_MAX_MODE = 0o7777


class InvalidChmod(InvalidArgument):
    def __init__(self, text: str) -> None:
        super().__init__(f"invalid chmod parameter: '{text}'. it should be octal string")


def parse_mode(text: str) -> ModeChange:
    """Parse --chmod into a function of a file's mode and whether it is a directory.

    Raises InvalidChmod.
    """
    if _OCTAL.fullmatch(text):
        fixed = int(text, 8)
        if fixed > _MAX_MODE:
            raise InvalidChmod(text)
        return lambda _mode, _is_directory: fixed
    clauses = [_CLAUSE.fullmatch(clause) for clause in text.split(",")]
    if not all(clauses):
        raise InvalidChmod(text)
    actions = [
        (set(clause[1]) & set("ugo") or set("ugo"), action[1], action[2])
        for clause in clauses
        if clause
        for action in _ACTION.finditer(clause[2])
    ]

    def change(mode: int, is_directory: bool) -> int:
        for who, operator, letters in actions:
            mode = _apply_clause(mode, who, operator, letters, is_directory=is_directory)
        return mode

    return change


def _apply_clause(
    mode: int, who: set[str], operator: str, letters: str, *, is_directory: bool
) -> int:
    """Apply one symbolic chmod clause, such as `ug+rX`, and return the new mode."""
    bits = mask = 0
    for user_class in who:
        shift = _SHIFTS[user_class]
        bits |= _parse_bits(mode, letters, is_directory=is_directory) << shift
        mask |= 0o7 << shift
        special = {"u": 0o4000, "g": 0o2000}.get(user_class, 0)
        mask |= special
        if "s" in letters:
            bits |= special
    if "t" in letters:
        bits |= 0o1000
    match operator:
        case "+":
            return mode | bits
        case "-":
            return mode & ~bits
        case _:
            return mode & ~mask | bits


def _parse_bits(mode: int, letters: str, *, is_directory: bool) -> int:
    """Convert chmod letters to three rwx bits; `X`, `u`, `g` and `o` consult `mode`."""
    bits = 0
    for letter in letters:
        if letter in _BITS:
            bits |= _BITS[letter]
        elif letter == "X" and (is_directory or mode & 0o111):
            bits |= 1
        elif letter in _SHIFTS:
            bits |= mode >> _SHIFTS[letter] & 0o7
    return bits
