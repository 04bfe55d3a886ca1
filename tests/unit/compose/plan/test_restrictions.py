"""Only a step towards more access counts as a lost guard."""

import pytest

from sampan.compose.plan.restrictions import list_reopened_ports, list_weakened_labels
from sampan.wire.extensions.labels import DOMAIN, DOMAIN_LOGIN, SOCKET


@pytest.mark.parametrize(
    ("strict", "lax", "words"),
    [
        ({DOMAIN_LOGIN: "ann:a"}, {}, "no password"),
        ({DOMAIN_LOGIN: "ann:a"}, {DOMAIN_LOGIN: "ann:a, bob:b"}, "password of bob again"),
        ({SOCKET: "watch"}, {}, "unrestricted"),
    ],
)
def test_a_weakened_access_control_label_is_reported(strict, lax, words):
    site = {DOMAIN: "shop.example"}
    [loss] = list_weakened_labels(site | strict, site | lax)
    assert words in loss
    assert list_weakened_labels(site | lax, site | strict) == []


@pytest.mark.parametrize("closed", [{}, {"80/tcp": [{"HostIp": "127.0.0.1"}]}])
def test_a_port_that_opens_again_is_reported(closed):
    opened = {"80/tcp": [{"HostIp": ""}]}
    [loss] = list_reopened_ports(closed, opened)
    assert "80/tcp" in loss
    assert list_reopened_ports(opened, closed) == list_reopened_ports(opened, opened) == []
