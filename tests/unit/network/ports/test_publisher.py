import pytest

from sampan.errors import Unsupported
from sampan.network.model import PortRequest
from sampan.network.ports.publisher import PortTarget, choose_host_addresses

BOTH = PortTarget("10.0.0.2", "fd00::2")
FOUR = PortTarget(ipv4=BOTH.ipv4)
SIX = PortTarget(ipv6=BOTH.ipv6)


@pytest.mark.parametrize(
    ("target", "host_ip", "default", "expected"),
    [
        (FOUR, "", "0.0.0.0", ["0.0.0.0", "::"]),
        (BOTH, "", "0.0.0.0", ["0.0.0.0", "::"]),
        (SIX, "", "0.0.0.0", ["::"]),
        (BOTH, "", "127.0.0.1", ["127.0.0.1"]),
        (BOTH, "0.0.0.0", "0.0.0.0", ["0.0.0.0"]),
        (BOTH, "0:0::1", "0.0.0.0", ["::1"]),
        (FOUR, "::1", "0.0.0.0", ["::1"]),
        (FOUR, "::ffff:1.2.3.4", "0.0.0.0", ["1.2.3.4"]),
    ],
)
def test_a_port_is_published_where_it_can_be_reached(target, host_ip, default, expected):
    assert choose_host_addresses(PortRequest("tcp", 80, host_ip), target, default) == expected


def test_ipv6_is_published_if_the_host_supports_it_and_a_rule_or_proxy_forwards_it():
    plain = PortRequest("tcp", 80)
    assert choose_host_addresses(plain, BOTH, "0.0.0.0", has_ipv6=False) == ["0.0.0.0"]
    assert choose_host_addresses(PortRequest("udp", 80), FOUR, "0.0.0.0") == ["0.0.0.0", "::"]
    assert choose_host_addresses(PortRequest("sctp", 80), FOUR, "0.0.0.0") == ["0.0.0.0"]


def test_a_port_that_neither_rules_nor_the_userland_proxy_forward_is_refused():
    with pytest.raises(Unsupported, match="the container has no IPv4 address"):
        choose_host_addresses(PortRequest("tcp", 80, "127.0.0.1"), SIX, "0.0.0.0")
    for target, host_ip in ((BOTH, "::1"), (FOUR, "fd01::1")):
        with pytest.raises(Unsupported, match="only TCP and UDP are relayed"):
            choose_host_addresses(PortRequest("sctp", 80, host_ip), target, "0.0.0.0")
