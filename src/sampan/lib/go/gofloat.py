"""Format floats as Go does, with the fewest digits that round-trip."""

import math


def format_float(value: float, min_exponent: int = -4, max_exponent: int = 6) -> str:
    """Format a float as Go's %g, with an exponent outside [`min_exponent`, `max_exponent`).

    Non-finite values are "+Inf", "-Inf" and "NaN".
    """
    if not math.isfinite(value):
        return {"inf": "+Inf", "-inf": "-Inf"}.get(str(value), "NaN")
    text = repr(value)
    if "e" not in text and (value == 0 or 10**min_exponent <= abs(value) < 10**max_exponent):
        return text.removesuffix(".0")  # the common case
    from decimal import Decimal

    digits, _, exponent = f"{Decimal(text).normalize():e}".partition("e")
    power = int(exponent)
    if power < min_exponent or power >= max_exponent:
        return f"{digits}e{'-' if power < 0 else '+'}{abs(power):02d}"
    return f"{Decimal(text).normalize():f}"
