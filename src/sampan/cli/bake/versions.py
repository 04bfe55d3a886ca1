"""Semantic version constraints in bake files."""

import re

Key = tuple[list[int], list[tuple[int, int, str]]]

_VERSION = re.compile(r"v?([\d.]*?)(?:\.?[xX*])*(?:-([\w.-]+))?(?:\+[\w.-]+)?")
_DEMAND = re.compile(r"([<>=!~^]*)\s*([\w.*+-]+)")
_LAST = (2, 0, "")  # a release sorts after all its pre-releases


def is_version_in(version: str, constraint: str) -> bool:
    """Return whether a version meets a constraint. Raises ValueError.

    Constraints look like `>= 1.2, < 2`, `~1.2.3`, `^1`, `1.x` or `1.2 - 1.4`, with `||` between
    alternatives.
    """
    constraint = re.sub(r"(\S+)\s+-\s+(\S+)", r">=\1 <=\2", constraint)
    return any(
        all(_meets_bound(version, sign, bound) for sign, bound in _DEMAND.findall(choice))
        for choice in constraint.split("||")
    )


def _parse(text: str) -> tuple[list[int], str]:
    """Return a version's numbers and its pre-release part. Raises ValueError."""
    match = _VERSION.fullmatch(text)
    if match is None:
        raise ValueError(f"{text!r} is not a valid version")
    return [int(number) for number in match[1].split(".") if number], match[2] or ""


def _make_key(numbers: list[int], candidate: str = "") -> Key:
    """Build the sort key of a semantic version; `candidate` is its pre-release part."""
    names = [
        (0, int(name), "") if name.isdigit() else (1, 0, name) for name in candidate.split(".")
    ]
    return [*numbers, 0, 0, 0][:3], names if candidate else [_LAST]


def _meets_bound(version: str, sign: str, bound: str) -> bool:
    """Return whether a semantic version meets one constraint, such as `>=` `1.2`."""
    numbers, candidate = _parse(bound)
    own = _parse(version)
    if own[1] and not candidate:
        return False  # a pre-release matches only a constraint that names a pre-release
    fixed = len(numbers)
    if sign == "^":
        fixed = next((at for at, number in enumerate(numbers, 1) if number), fixed)
    elif sign.startswith("~"):
        fixed = min(fixed, 2)
    key = _make_key(*own)
    low = _make_key(numbers, candidate)
    is_below = not fixed or key < _make_key([*numbers[: fixed - 1], numbers[fixed - 1] + 1])
    satisfied = {
        "<": key < low,
        "<=": is_below,
        ">": key > low if len(numbers) > 2 else not is_below,
        ">=": key >= low,
        "!=": not (low <= key and is_below),
    }
    return satisfied.get(sign, low <= key and is_below)
