"""The type checker does not see the Python names that templates use."""

import re
from pathlib import Path

import pytest

from sampan.dashboard import charts, rows
from sampan.wire.recorder import formatting

TEMPLATES = Path(charts.__file__).with_name("templates")


@pytest.mark.parametrize(
    ("global_name", "module"), [("charts", charts), ("services", rows), ("formatting", formatting)]
)
def test_templates_use_only_existing_module_attributes(global_name, module):
    text = "".join(path.read_text() for path in TEMPLATES.glob("*.html"))
    names = set(re.findall(rf"(?<![\w.]){global_name}\.(\w+)", text))
    assert names
    assert names - set(vars(module)) == set()
