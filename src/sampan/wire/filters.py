"""The `filters` query parameter: `{"key": {"value": true}}`, or the older `{"key": ["value"]}`.

Values of one key are alternatives (labels must all match), keys must all match.
"""

import json
import re
from collections.abc import Mapping, Sequence

from msgspec import Struct, field

from sampan.errors import InvalidArgument

_BOOLEAN_KEYS = frozenset({"dangling", "is-automated", "is-official"})


class InvalidFilter(InvalidArgument):
    """A filter is invalid. Docker's message has no key if the whole parameter is malformed."""

    def __init__(
        self, key: str = "", value: str | None = None, *, choices: Sequence[str] = ()
    ) -> None:
        expression = key if value is None else f"{key}={value}"
        hint = f": use one of {', '.join(choices)}" if choices else ""
        super().__init__(f"invalid filter '{expression}'{hint}" if expression else "invalid filter")


class Filters(Struct, frozen=True):
    """Parsed filters: key -> values in the order given."""

    values: Mapping[str, tuple[str, ...]] = field(default_factory=dict)

    def __contains__(self, key: str) -> bool:
        return key in self.values

    def get(self, key: str) -> tuple[str, ...]:
        """Return the values of `key`; () if it isn't filtered on."""
        return self.values.get(key, ())

    def check_keys(self, allowed: Sequence[str]) -> None:
        """Raise InvalidFilter for a key outside `allowed` or an invalid boolean value."""
        for key in self.values:
            if key not in allowed:
                raise InvalidFilter(key)
            if key in _BOOLEAN_KEYS:
                self.get_boolean(key)

    def get_boolean(self, key: str, *, default: bool = False) -> bool:
        """Return the value of a boolean filter (1, t, true, 0, f or false, in any case).

        Returns `default` if the key is absent. Raises InvalidFilter for other or multiple values.
        """
        if key not in self.values:
            return default
        value = " ".join(self.values[key])
        if value.lower() in {"1", "true", "t"}:
            return True
        if value.lower() in {"0", "false", "f"}:
            return False
        raise InvalidFilter(key, f"[{value}]")

    def match_labels(self, labels: Mapping[str, str], *, key: str = "label") -> bool:
        """Return whether the labels satisfy every `label` filter (`name` or `name=value`)."""
        return all(_has_label(selector, labels) for selector in self.get(key))

    def match_negated_labels(self, labels: Mapping[str, str]) -> bool:
        """Return whether the labels pass the `label!` filters: they fail only if all match."""
        excluded = self.get("label!")
        return not excluded or not all(_has_label(label, labels) for label in excluded)

    def match_exact(self, key: str, value: str) -> bool:
        """Return whether `value` is among the values of `key`, or `key` isn't filtered on."""
        return key not in self.values or value in self.values[key]

    def match_pattern(self, key: str, value: str) -> bool:
        """Return whether a pattern of `key` is found in `value`, or `key` isn't filtered on.

        A pattern that is not a valid regular expression is searched for literally.
        """
        return key not in self.values or any(
            _search_pattern(pattern, value) for pattern in self.values[key]
        )


def _search_pattern(pattern: str, value: str) -> bool:
    """Search the value for the regex `pattern`, or for its plain text if it is invalid."""
    try:
        return re.search(pattern, value) is not None
    except re.error:
        return pattern in value


def _has_label(selector: str, labels: Mapping[str, str]) -> bool:
    """Return whether the labels match a `name` or `name=value` selector."""
    name, equals, value = selector.partition("=")
    return name in labels and (not equals or labels[name] == value)


def parse(text: str | None) -> Filters:
    """Parse the query parameter; empty, null and keys without values filter nothing.

    Raises InvalidFilter.
    """
    if not text:
        return Filters()
    try:
        data = json.loads(text)
    except (ValueError, RecursionError) as error:
        raise InvalidFilter from error
    if data is None:
        return Filters()
    if not isinstance(data, dict):
        raise InvalidFilter
    filters: dict[str, tuple[str, ...]] = {}
    for key, value in data.items():
        if isinstance(value, dict):
            filters[key] = tuple(name for name, is_enabled in value.items() if is_enabled)
        elif isinstance(value, list):
            filters[key] = tuple(str(item) for item in value)
        else:
            raise InvalidFilter
    return Filters({key: values for key, values in filters.items() if values})
