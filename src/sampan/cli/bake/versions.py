"""Semantic version constraints in bake files."""

import re

SortKey = tuple[list[int], list[tuple[int, int, str]]]

_VERSION = re.compile(r"v?([\d.]*?)(?:\.?[xX*])*(?:-([\w.-]+))?(?:\+[\w.-]+)?")
_CONSTRAINT = re.compile(r"([<>=!~^]*)\s*([\w.*+-]+)")
_RELEASE_KEY = (2, 0, "")  # a release sorts after all its pre-releases


def satisfies_constraint(version: str, constraint: str) -> bool:
    """Return whether a version meets a constraint. Raises ValueError.

    Constraints look like `>= 1.2, < 2`, `~1.2.3`, `^1`, `1.x` or `1.2 - 1.4`, with `||` between
    alternatives.
    """
    constraint = re.sub(r"(\S+)\s+-\s+(\S+)", r">=\1 <=\2", constraint)
    return any(
        all(_meets_bound(version, op, bound) for op, bound in _CONSTRAINT.findall(alternative))
        for alternative in constraint.split("||")
    )


def _parse(text: str) -> tuple[list[int], str]:
    """Return a version's numbers and its pre-release part. Raises ValueError.

    A leading `v`, trailing wildcards and build metadata are dropped.
    """
    match = _VERSION.fullmatch(text)
    if match is None:
        raise ValueError(f"{text!r} is not a valid version")
    return [int(number) for number in match[1].split(".") if number], match[2] or ""


def _make_key(numbers: list[int], prerelease: str = "") -> SortKey:
    """Build the sort key of a semantic version from its numbers and pre-release part.

    The numbers are padded or cut to three. A release sorts after its pre-releases, and numeric
    identifiers before others.
    """
    names = [
        (0, int(name), "") if name.isdigit() else (1, 0, name) for name in prerelease.split(".")
    ]
    return [*numbers, 0, 0, 0][:3], names if prerelease else [_RELEASE_KEY]


def _meets_bound(version: str, op: str, bound: str) -> bool:
    """Return whether a semantic version meets one constraint, such as `>=` `1.2`.

    A partial bound such as `1.2` stands for all of 1.2.x. A pre-release meets only a bound that
    names a pre-release. An empty or unknown operator means equality.
    """
    numbers, prerelease = _parse(bound)
    parsed = _parse(version)
    if parsed[1] and not prerelease:
        return False  # a pre-release matches only a constraint that names a pre-release
    fixed = len(numbers)
    if op == "^":
        fixed = next((position for position, number in enumerate(numbers, 1) if number), fixed)
    elif op.startswith("~"):
        fixed = min(fixed, 2)
    key = _make_key(*parsed)
    low = _make_key(numbers, prerelease)
    is_below = not fixed or key < _make_key([*numbers[: fixed - 1], numbers[fixed - 1] + 1])
    satisfied = {
        "<": key < low,
        "<=": is_below,
        ">": key > low if len(numbers) > 2 else not is_below,
        ">=": key >= low,
        "!=": not (low <= key and is_below),
    }
    return satisfied.get(op, low <= key and is_below)
