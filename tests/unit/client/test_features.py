"""A client learns an engine's features from any response."""

import pytest

from sampan.server.app import BASE_HEADERS
from sampan.wire.extensions import features


def test_the_engine_lists_all_features():
    headers = {name.lower(): value for name, value in BASE_HEADERS.items()}
    names = {value for key, value in vars(features).items() if key.isupper() and key[0] != "_"}
    assert features.read_features(headers) == names - {features.HEADER, features.FEATURES}


@pytest.mark.parametrize(
    ("server", "rolls", "chooses"),
    [
        ("Docker/29.1.0 (linux)", False, False),
        ("Docker/29.7.2+sampan0.1.0 (linux)", False, False),
        ("Docker/29.10.1+sampan0.1.0 (linux)", True, False),
        ("Docker/29.10.1+sampan0-2-0 (linux)", True, True),
    ],
)
def test_an_engine_without_the_header_is_known_by_its_version(server, rolls, chooses):
    known = features.read_features({"server": server})
    assert (features.ROLLING_UPDATES in known) == rolls
    assert (features.BACKUP_SELECTION in known) == chooses
