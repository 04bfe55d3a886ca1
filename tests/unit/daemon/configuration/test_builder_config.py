"""The `builder` object of daemon.json."""

import pytest

from sampan.daemon.configuration.builder_config import BuilderConfig
from sampan.daemon.configuration.loader import InvalidConfig


@pytest.fixture
def loaded(configured):
    return lambda builder: configured({"builder": builder}).builder


def test_defaults(loaded):
    assert loaded({}) == BuilderConfig(max_parallelism=0, gc_enabled=True, max_cache_bytes=None)


def test_all_settings_are_parsed(loaded):
    config = loaded({"max-parallelism": 3, "gc": {"enabled": False, "defaultKeepStorage": "1GB"}})
    assert config == BuilderConfig(max_parallelism=3, gc_enabled=False, max_cache_bytes=1 << 30)


def test_entitlements(loaded):
    assert loaded({}).entitlements == {"network.host", "device"}
    chosen = {"network-host": False, "security-insecure": True}
    assert loaded({"entitlements": chosen}).entitlements == {"security.insecure", "device"}


@pytest.mark.parametrize(
    "wrong",
    [
        [],
        {"nosuch": 1},
        {"entitlements": {"security.insecure": True}},
        {"entitlements": {"network-host": "yes"}},
        {"max-parallelism": "3"},
        {"max-parallelism": -1},
        {"gc": {"policy": {}}},
        {"gc": {"policy": [{"keep": "1GB"}]}},
        {"gc": {"policy": [{"filter": ["all"]}]}},
        {"gc": {"enabled": "yes"}},
        {"gc": {"defaultKeepStorage": "much"}},
    ],
)
def test_invalid_settings_are_refused(loaded, wrong):
    with pytest.raises(InvalidConfig):
        loaded(wrong)
