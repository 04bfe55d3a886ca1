"""Regular expressions that are compiled when they are first used.

Compiling one takes as long as loading a module, and the CLI defines dozens that a given command
does not need.
"""

import re
from typing import Any


class LazyPattern:
    """A proxy for a compiled pattern, which compiles it when an attribute is first used."""

    def __init__(self, *compile_args: Any) -> None:
        self._compile_args = compile_args

    def __getattr__(self, name: str) -> Any:
        attribute = getattr(re.compile(*self._compile_args), name)
        setattr(self, name, attribute)
        return attribute


def compile_lazily(pattern: str, flags: int = 0) -> re.Pattern[str]:
    """Return a pattern that is compiled at its first use. It can't be passed to `re` functions."""
    return LazyPattern(pattern, flags)  # type: ignore[return-value]  # has the same methods
