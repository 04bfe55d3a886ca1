"""Import PyYAML without compiling its regular expressions.

It compiles patterns for everything that YAML 1.1 has, among them one for all unprintable
characters, which takes as long as reading a project. libyaml needs none of them. So a pattern is
compiled here when it is first used.
"""

import re
from typing import Any

from sampan.lib.text.latepattern import LatePattern


def _load() -> Any:
    """Import and return PyYAML, putting off the compilation of its regular expressions."""
    compile_now = re.compile
    re.compile = LatePattern  # type: ignore[assignment]  # while the package is loaded
    try:
        import yaml
    finally:
        re.compile = compile_now
    return yaml


yaml = _load()
