from pathlib import Path

import pytest

from sampan.errors import InvalidArgument
from sampan.network.bridge.default_bridge import apply_bridge_settings
from sampan.network.model import NetworkSettings, Pool

BRIDGE = Pool("10.9.0.0/16", "10.9.0.1")


def settled(*, adopted=False, **settings):
    return apply_bridge_settings(
        BRIDGE, NetworkSettings(netns_root=Path("/n"), **settings), adopted=adopted
    )


def test_range_and_gateway_are_as_set():
    assert settled() == BRIDGE
    pool = settled(fixed_cidr="10.9.7.0/24", default_gateway="10.9.0.254")
    assert (pool.gateway, pool.ip_range) == ("10.9.0.1", "10.9.7.0/24")
    assert pool.aux == {"DefaultGatewayIPv4": "10.9.0.254"}


def test_addresses_outside_the_bridge_subnet_are_refused():
    for settings in ({"fixed_cidr": "10.8.0.0/24"}, {"default_gateway": "10.8.0.1"}):
        with pytest.raises(InvalidArgument, match=r"10\.8\.0"):
            settled(**settings)


def test_a_range_does_not_change_the_subnet_of_a_foreign_bridge():
    assert settled(adopted=True, fixed_cidr="10.8.0.0/24") == BRIDGE
