"""Go's printf verbs for the values of templates."""

from sampan.lib.go.gofloat import format_float
from sampan.lib.gotemplate.values import format_go_value, get_go_type_name
from sampan.lib.jsontext import encode

_FLAGS = "+-# 0"


def sprintf(template: object, *values: object) -> str:
    """Format values as Go's fmt.Sprintf does; mismatches produce `%!` markers, not errors."""
    text = format_go_value(template)
    parts: list[str] = []
    remaining = list(values)
    position = 0
    while (percent := text.find("%", position)) >= 0:
        parts.append(text[position:percent])
        end = percent + 1
        while end < len(text) and (
            text[end] in _FLAGS or text[end].isdecimal() or text[end] == "."
        ):
            end += 1
        if end >= len(text):
            parts.append("%!(NOVERB)")
            position = end
            break
        options = text[percent + 1 : end]
        verb = text[end]
        position = end + 1
        if verb == "%":
            parts.append("%")
        elif not remaining:
            parts.append(f"%!{verb}(MISSING)")
        else:
            parts.append(_format_value(options, verb, remaining.pop(0)))
    parts.append(text[position:])
    if remaining:
        extra = ", ".join(
            f"{get_go_type_name(value)}={format_go_value(value)}" for value in remaining
        )
        parts.append(f"%!(EXTRA {extra})")
    return "".join(parts)


def _format_value(options: str, verb: str, value: object) -> str:
    """Format one value by a verb with its flags, width and precision.

    Returns `%!VERB(TYPE=VALUE)` if the verb doesn't fit the value's type.
    """
    flags = options[: len(options) - len(options.lstrip(_FLAGS))]
    width, _, precision = options[len(flags) :].partition(".")
    body = _format_unpadded(flags, verb, value, precision if "." in options else None)
    if body is None:
        return f"%!{verb}({get_go_type_name(value)}={format_go_value(value)})"
    min_width = int(width or 0)
    if "-" in flags:
        return body.ljust(min_width)
    if "0" in flags and isinstance(value, int | float):
        return body.zfill(min_width)
    return body.rjust(min_width)


def _format_unpadded(flags: str, verb: str, value: object, precision: str | None) -> str | None:
    """Format a value without padding; return None if the verb doesn't fit its type.

    `%T` and `%v` fit every value. A precision truncates a string, and the `+` flag applies only to
    `%d`.
    """
    if verb == "T":
        return get_go_type_name(value)
    if isinstance(value, str):
        return _format_string(verb, value if precision is None else value[: int(precision or 0)])
    if verb == "v":
        return format_go_value(value)
    if isinstance(value, bool):
        return format_go_value(value) if verb == "t" else None
    if isinstance(value, int):
        sign = "+" if "+" in flags and verb == "d" else ""
        return format(value, sign + verb) if verb in "dxXobc" else None
    if isinstance(value, float):
        return _format_float_verb(verb, value, precision)
    return format_go_value(value) if verb in "sq" else None


def _format_string(verb: str, value: str) -> str | None:
    """Format a string for a printf verb; return None if the verb doesn't take strings."""
    if verb in "vs":
        return value
    if verb in "xX":
        digits = value.encode().hex()
        return digits.upper() if verb == "X" else digits
    return encode(value) if verb == "q" else None


def _format_float_verb(verb: str, value: float, precision: str | None) -> str | None:
    """Format a float for a printf verb; return None if the verb doesn't take floats."""
    if verb in "gG" and precision is None:
        text = format_float(value)
        return text.upper() if verb == "G" else text
    return (
        format(value, f".{6 if precision is None else precision or 0}{verb}")
        if verb in "fFeEgG"
        else None
    )
