"""The pages of the hub and the dashboard use one palette."""

import re
from importlib import resources


def test_every_colour_is_defined_once():
    style = "".join(file.read_text() for file in resources.files("sampan").glob("**/static/*.css"))
    defined = re.findall(r"^ *(--[\w-]+):", style, re.MULTILINE)
    assert len(defined) == len(set(defined)) > 20
    used = set(re.findall(r"var\((--[\w-]+)\)", style))
    assert used <= set(defined)
