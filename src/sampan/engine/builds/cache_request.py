"""Requests to prune the build cache: POST /build/prune's query, and BuildKit's Prune message.

all=1  filters={"until": ["24h"], "id": [...]}  keep-storage=N            (1.31, 1.39)
reserved-space=N  max-used-space=N  min-free-space=N                      (1.48)
"""

import re
from collections.abc import Callable, Sequence

from sampan.engine.builds.prune_options import CachePruneOptions
from sampan.engine.images.listing import parse_until
from sampan.errors import InvalidArgument
from sampan.lib.go import gotime
from sampan.wire import filters as wire_filters
from sampan.wire.filters import Filters

_TRUE_VALUES = frozenset({"1", "true", "yes", "on"})
_AGE_FILTERS = ("until", "unused-for")
_TERMS = re.compile(r"""(?:[^,"']|"[^"]*"|'[^']*'|["'])+""")  # quoted commas are not separators
_TERM = re.compile(r"(?P<name>[\w.-]+)(?:(?P<operator>==|~=|!=)(?P<value>.*))?", re.DOTALL)


def parse_prune_query(get_param: Callable[[str], str]) -> CachePruneOptions:
    """Parse the query of POST /build/prune; `get_param` returns a parameter or "".

    `unused-for` is an alias of the filter `until`, and `keep-storage` of `reserved-space`. Raises
    InvalidArgument, also for more than one age.
    """
    filters = wire_filters.parse(get_param("filters"))
    ages = [value for name in _AGE_FILTERS for value in filters.get(name)]
    if len(ages) > 1:
        raise InvalidArgument("filters expect only one value for until")
    return CachePruneOptions(
        everything=get_param("all").strip().lower() in _TRUE_VALUES,
        filters=filters,
        unused_for_ns=max(gotime.now_ns() - parse_until(ages[0]), 1) if ages else 0,
        reserved_bytes=_parse_bytes(get_param, "reserved-space")
        or _parse_bytes(get_param, "keep-storage"),
        max_used_bytes=_parse_bytes(get_param, "max-used-space"),
        min_free_bytes=_parse_bytes(get_param, "min-free-space"),
    )


def parse_buildkit_filters(terms: Sequence[str]) -> Filters:
    """Parse BuildKit's filters: `id~=abc`, `type==regular`, or `shared`, which means true.

    The result doesn't distinguish `==` from `~=`. buildx sends all filters in one comma-separated
    string, which is empty if there are none. Raises InvalidArgument, also for `!=`.
    """
    filters: dict[str, tuple[str, ...]] = {}
    for term in (term for text in terms for term in _TERMS.findall(text) if term.strip()):
        match = _TERM.fullmatch(term.strip())
        if match is None or match["operator"] == "!=":
            raise InvalidArgument(f"failed to parse prune filters {term}")
        value = match["value"] if match["operator"] else "true"
        filters[match["name"]] = (*filters.get(match["name"], ()), value.strip("\"'"))
    return Filters(filters)


def _parse_bytes(get_param: Callable[[str], str], name: str) -> int:
    """Parse the parameter `name` as a byte count; negative is 0. Raises InvalidArgument."""
    value = get_param(name)
    try:
        return max(int(value or "0"), 0)
    except ValueError:
        raise InvalidArgument(f"{name} is in bytes and expects an integer, got {value}") from None
