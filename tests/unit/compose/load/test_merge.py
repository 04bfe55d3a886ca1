"""Rules of merging that tests/contract/compose/corpus (29 and 57) doesn't show."""

import pytest

from sampan.compose.load.errors import BadKey
from sampan.compose.load.merge import drop_redefined, merge

OTHER_LOG = {"driver": "b", "options": {"y": 2}}
PORT = {"target": 80, "published": "80"}
HOST_PORT = PORT | {"mode": "host"}
UDP_PORT = PORT | {"protocol": "udp"}


def merged(base, over):
    tree = merge({"services": {"web": base}}, {"services": {"web": over}})
    return drop_redefined(tree)["services"]["web"]


@pytest.mark.parametrize(
    ("key", "base", "over", "expected"),
    [
        ("environment", {"A": 1}, ["A=2", "B"], ["A=2", "B"]),
        ("networks", ["a"], {"b": {}}, {"a": None, "b": {}}),
        ("logging", {"driver": "a", "options": {"x": 1}}, OTHER_LOG, OTHER_LOG),
        ("extra_hosts", ["a:1"], {"a": "1"}, ["a:1", "a=1"]),
        ("tty", True, None, True),
        ("ports", [PORT], [HOST_PORT, UDP_PORT], [HOST_PORT, UDP_PORT]),
    ],
)
def test_each_key_merges_by_its_rule(key, base, over, expected):
    assert merged({key: base}, {key: over}) == {key: expected}


def test_a_single_address_pool_merges_by_subnet():
    def network(**pool):
        return {"networks": {"n": {"ipam": {"config": [{"subnet": "a", **pool}]}}}}

    assert merge(network(gateway="g"), network(ip_range="r")) == network(gateway="g", ip_range="r")


@pytest.mark.parametrize(
    ("base", "over"),
    [({"deploy": {"mode": "x"}}, {"deploy": "y"}), ({"cap_add": []}, {"cap_add": "A"})],
)
def test_mismatched_types_are_refused(base, over):
    with pytest.raises(BadKey, match=r"cannot override services\.web"):
        merged(base, over)
