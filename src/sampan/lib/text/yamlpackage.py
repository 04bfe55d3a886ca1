"""Import PyYAML without compiling its regular expressions.

It compiles patterns for everything that YAML 1.1 has, among them one for all unprintable
characters, which takes as long as reading a project. libyaml needs none of them. So a pattern is
compiled here when it is first used. That replaces `re.compile` for a moment, so a program with
threads imports PyYAML as usual, and so does one whose PyYAML can't do without real patterns.
"""

import re
import sys
from typing import Any

from sampan.lib.text.latepattern import LatePattern


def _load_quickly() -> None:
    """Import PyYAML, putting off the compilation of its regular expressions."""
    compile_now = re.compile
    re.compile = LatePattern  # type: ignore[assignment]  # while the package is loaded
    try:
        __import__("yaml")
    except (TypeError, AttributeError):
        for name in [name for name in sys.modules if name.startswith("yaml.")]:
            del sys.modules[name]
    finally:
        re.compile = compile_now


if "threading" not in sys.modules or sys.modules["threading"].active_count() == 1:
    _load_quickly()
yaml: Any = __import__("yaml")
