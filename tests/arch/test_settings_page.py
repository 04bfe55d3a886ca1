"""docs/settings.md shows the settings that there are."""

from arch import settings_page
from sampan.daemon.configuration.values import read_json


def test_the_page_is_up_to_date():
    hint = "run `scripts/settings-page --write`"
    assert settings_page.made() in settings_page.PAGE.read_text(), hint


def test_its_examples_are_right():
    for kind, example in settings_page.EXAMPLES.items():
        read_json(kind, example)
