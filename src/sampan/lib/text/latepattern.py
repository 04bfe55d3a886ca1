"""Regular expressions that are compiled when they are first used.

Compiling one takes as long as loading a module, and the CLI defines dozens that a given command
does not need.
"""

import re
from typing import Any


class LatePattern:
    """A proxy for a compiled pattern, which compiles it when an attribute is first used."""

    def __init__(self, *given: Any) -> None:
        self._given = given

    def __getattr__(self, name: str) -> Any:
        attribute = getattr(re.compile(*self._given), name)
        setattr(self, name, attribute)
        return attribute


def compile_late(pattern: str, flags: int = 0) -> re.Pattern[str]:
    """Return a pattern that is compiled at its first use. It can't be passed to `re` functions."""
    return LatePattern(pattern, flags)  # type: ignore[return-value]  # has the same methods
