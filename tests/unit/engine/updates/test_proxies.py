from ipaddress import ip_address

import pytest

from sampan.engine.updates.proxies import DomainConnections, may_have_label_proxy
from sampan.linux.net.tcpdiag import TcpConnection
from unit.engine.containers.samples import container

DOMAIN = {"org.sampan.domain": "shop.test"}
KEEPALIVE = {**DOMAIN, "org.sampan.domain.keepalive": "true"}


@pytest.mark.parametrize(
    ("config", "expected"),
    [
        ({}, True),
        ({"Labels": {**DOMAIN, "maintainer": "NGINX"}}, False),
        ({"Labels": {**DOMAIN, "traefik.enable": "true"}}, True),
        ({"Labels": {**DOMAIN, "caddy_0": "shop.test"}}, True),
        ({"Labels": DOMAIN, "Env": ["VIRTUAL_HOST=shop.test"]}, True),
    ],
)
def test_only_a_domain_without_proxy_settings_rules_out_another_proxy(config, expected):
    assert may_have_label_proxy(container(**config)) is expected


@pytest.mark.parametrize(
    ("labels", "remote", "is_busy", "is_single_use"),
    [
        (KEEPALIVE, "127.0.0.1", True, False),
        (KEEPALIVE, "192.0.2.1", False, False),
        (DOMAIN, "127.0.0.1", False, True),
    ],
)
def test_a_pooled_connection_is_busy_if_the_last_sender_is_unknown(
    labels, remote, is_busy, is_single_use
):
    domains = DomainConnections(container(Labels=labels))
    connection = TcpConnection(
        80, ip_address(remote), 5000, 0, 0, b"", send_idle_s=9, is_order_unknown=True
    )
    assert (domains.mark_if_busy(connection).send_idle_s == 0) is is_busy
    assert domains.is_single_use(connection) is is_single_use
