"""Parse and format sizes and durations, as Docker's go-units does."""

NANOS = 1_000_000_000  # in a second
_BINARY_MULTIPLIERS = {
    "": 1,
    "b": 1,
    "k": 1 << 10,
    "m": 1 << 20,
    "g": 1 << 30,
    "t": 1 << 40,
    "p": 1 << 50,
}


def parse_size_bytes(text: str) -> int:
    """Parse a size in binary units: "64m" is 67108864 (go-units RAMInBytes). Raises ValueError.

    Written without `re`: the CLI imports this module, and its startup time matters.
    """
    body = text.strip()
    number_end = len(body)
    while number_end and body[number_end - 1] not in "0123456789.":
        number_end -= 1
    number = body[:number_end]
    unit = body[number_end:].removeprefix(" ").lower()
    mantissa, has_exponent, exponent = number.lower().removeprefix("+").partition("e")
    is_number = mantissa.replace(".", "", 1).isdecimal() and number.isascii()
    if not is_number or (has_exponent and not exponent.lstrip("+-").isdecimal()):
        raise ValueError(f"invalid size: '{text}'")
    prefix = unit[:1] if unit[1:] in {"", "b", "ib"} else "?"
    if prefix not in _BINARY_MULTIPLIERS:
        raise ValueError(f"invalid suffix: '{unit}'")
    size_bytes = float(number) * _BINARY_MULTIPLIERS[prefix]
    if size_bytes > 1 << 63:
        raise ValueError(f"size is too large: '{text}'")
    return int(size_bytes)


def _format_scaled(value: float, base: float, units: list[str], digits: int) -> str:
    """Format the value in the largest fitting unit, to `digits` significant digits."""
    index = 0
    while value >= base and index < len(units) - 1:
        value /= base
        index += 1
    return f"{value:.{digits}g}{units[index]}"


def format_human_size(size_bytes: float, *, digits: int = 4) -> str:
    """Format a size in decimal units: 1500 is "1.5kB" (go-units HumanSize)."""
    return _format_scaled(size_bytes, 1000.0, ["B", "kB", "MB", "GB", "TB", "PB"], digits)


def format_binary_size(size_bytes: float) -> str:
    """Format a size in binary units: 1536 is "1.5KiB" (go-units BytesSize)."""
    return _format_scaled(size_bytes, 1024.0, ["B", "KiB", "MiB", "GiB", "TiB", "PiB"], 4)


def format_human_duration(seconds: float) -> str:
    """Format a duration roughly: "About a minute", "3 weeks" (go-units HumanDuration)."""
    whole_seconds = int(seconds)
    if whole_seconds < 1:
        return "Less than a second"
    if whole_seconds == 1:
        return "1 second"
    minutes = whole_seconds // 60
    hours = int(seconds / 3600 + 0.5)
    if whole_seconds < 60:
        return f"{whole_seconds} seconds"
    if minutes == 1:
        return "About a minute"
    if minutes < 60:
        return f"{minutes} minutes"
    if hours == 1:
        return "About an hour"
    return _format_hours(hours)


def _format_hours(hours: int) -> str:
    """Format the hours as a rough number of hours, days, weeks, months or years."""
    if hours < 48:
        return f"{hours} hours"
    if hours < 24 * 7 * 2:
        return f"{hours // 24} days"
    if hours < 24 * 30 * 2:
        return f"{hours // 24 // 7} weeks"
    if hours < 24 * 365 * 2:
        return f"{hours // 24 // 30} months"
    return f"{hours // 24 // 365} years"
