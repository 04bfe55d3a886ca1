import pytest

from sampan.errors import InvalidArgument
from sampan.network.bridge.interface_settings import (
    is_ipv6_disabled,
    is_ipv6_disabled_on_endpoint,
    list_interface_sysctls,
)
from sampan.network.model import OPTION_SYSCTLS


def options(text):
    return {OPTION_SYSCTLS: text}


def test_the_interface_name_is_substituted():
    text = "net.ipv4.conf.IFNAME.log_martians=1,net.ipv6.neigh.ifname.gc_stale_time=30"
    assert list_interface_sysctls(options(text), "eth0.5") == [
        ("net/ipv4/conf/eth0.5/log_martians", "1"),
        ("net/ipv6/neigh/eth0.5/gc_stale_time", "30"),
    ]
    assert list_interface_sysctls({}, "eth0") == []


@pytest.mark.parametrize(
    "text",
    [
        "",
        "nonsense",
        "net.ipv4.conf.eth0.log_martians=1",
        "net.core.conf.IFNAME.x=1",
        "net.ipv4.conf.IFNAME.log_martians",
        "net.ipv4.conf.IFNAME.a/../../x=1",
        "net.ipv4.conf/all.IFNAME.x=1",
        "kernel.ipv4.conf.IFNAME.x=1",
    ],
)
def test_a_non_interface_sysctl_is_refused(text):
    with pytest.raises(InvalidArgument, match="unrecognised network interface sysctl"):
        list_interface_sysctls(options(text), "eth0")


def test_ipv6_that_is_switched_off():
    assert is_ipv6_disabled_on_endpoint(options("net.ipv6.conf.IFNAME.disable_ipv6=1"))
    assert not is_ipv6_disabled_on_endpoint(options("net.ipv6.conf.IFNAME.disable_ipv6=0"))
    assert not is_ipv6_disabled_on_endpoint({})
    assert is_ipv6_disabled({"net.ipv6.conf.all.disable_ipv6": "1"})
    assert not is_ipv6_disabled({"net.ipv6.conf.all.disable_ipv6": "0", "net.ipv4.ip_forward": "1"})
