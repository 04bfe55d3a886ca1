"""Value types of bake files, and HCL's conversions between them.

A value is a string, a number, a boolean, a list, an object (a dict) or null (None). Tuples are
represented as lists, maps as objects, and sets as sorted lists without duplicates.
"""

from sampan.cli.type_hints import Any, Iterable
from sampan.errors import InvalidArgument
from sampan.lib.go.gobool import BOOLEANS

Number = int | float


class BadHcl(InvalidArgument):
    """An HCL syntax or evaluation error."""


def to_text(value: object) -> str:
    """Convert a scalar to text. Raises BadHcl for null, lists and objects."""
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, float):
        return f"{value:.16g}"
    if isinstance(value, str | int):
        return str(value)
    raise BadHcl(f"{value!r} can't be part of a string")


def to_number(value: object) -> Number:
    """Convert a number or its text to a number, an int if it is whole.

    Raises BadHcl, also for booleans, infinity and NaN.
    """
    try:
        if isinstance(value, str):
            value = int(value) if value.removeprefix("-").isdigit() else float(value)
        if isinstance(value, int | float) and not isinstance(value, bool):
            return int(value) if value == int(value) else value
    except (ValueError, OverflowError):
        pass
    raise BadHcl(f"{value!r} is not a number")


def to_boolean(value: object) -> bool:
    """Convert a boolean or its text to a boolean. Raises BadHcl."""
    boolean = BOOLEANS.get(value) if isinstance(value, str) else value
    if not isinstance(boolean, bool):
        raise BadHcl(f"{value!r} is neither true nor false")
    return boolean


def to_list(value: object) -> list[Any]:
    """Return the value if it is a list. Raises BadHcl."""
    if not isinstance(value, list):
        raise BadHcl(f"{value!r} is not a list")
    return value


def to_object(value: object) -> dict[str, Any]:
    """Return the value if it is an object. Raises BadHcl."""
    if not isinstance(value, dict):
        raise BadHcl(f"{value!r} is not an object")
    return value


def to_set(values: Iterable[Any]) -> list[Any]:
    """Sort and deduplicate `values`. If any value is a string, all are converted to strings.

    Lists and objects are deduplicated, but keep their order.
    """
    elements = list(values)
    if any(isinstance(value, str) for value in elements):
        elements = [to_text(value) for value in elements]
    try:
        return sorted(set(elements))
    except TypeError:  # lists or objects
        return [value for index, value in enumerate(elements) if value not in elements[:index]]
