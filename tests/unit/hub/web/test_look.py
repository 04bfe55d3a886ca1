"""The pages use one palette."""

import re

from sampan.hub.web.pages import read_static_file


def test_every_colour_is_said_once():
    style = (read_static_file("hub.css") or b"").decode()
    defined = re.findall(r"^ *(--[\w-]+):", style, re.MULTILINE)
    assert len(defined) == len(set(defined)) > 20
    used = set(re.findall(r"var\((--[\w-]+)\)", style))
    assert used <= set(defined)
