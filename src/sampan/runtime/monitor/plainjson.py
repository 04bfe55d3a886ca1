"""The JSON objects of the zygote and the monitors.

`json` pulls in `re` and `enum`, which would be more memory than the rest of a monitor.
"""

from sampan.lib import jsontext


def decode(data: bytes) -> dict[str, object]:
    """Parse one JSON object. Raises ValueError."""
    value = jsontext.decode(data.decode())
    if not isinstance(value, dict):
        raise ValueError("not a JSON object")  # noqa: TRY004 - one error for all bad input
    return value


def encode(value: object) -> str:
    """Encode a value as JSON text, with non-ASCII characters escaped."""
    return jsontext.encode(value, only_ascii=True)
