"""Versions compare as numbers."""

import re

import pytest

from sampan.wire import versions
from sampan.wire.versions import MAX_API_VERSION, ApiVersion, parse_version, split_path


def test_the_reported_version_has_one_number_of_three_parts_and_our_name():
    assert re.findall(r"\d+\.\d+\.\d+", versions.REPORTED_VERSION) == ["29.10.1"]
    assert "+sampan" in versions.REPORTED_VERSION


def test_order_is_numeric():
    assert parse_version("1.9") < parse_version("1.10") < ApiVersion(2, 0)


def test_paths_are_split():
    assert split_path("/v1.41/containers/json") == (ApiVersion(1, 41), "/containers/json")
    assert split_path("/containers/json") == (MAX_API_VERSION, "/containers/json")
    assert split_path("/v1.41") == (ApiVersion(1, 41), "/")
    assert split_path("/volumes/v1.2") == (MAX_API_VERSION, "/volumes/v1.2")


def test_range_is_enforced():
    with pytest.raises(versions.VersionTooOld):
        split_path("/v1.23/info")
    with pytest.raises(versions.VersionTooNew):
        split_path("/v1.58/info")
