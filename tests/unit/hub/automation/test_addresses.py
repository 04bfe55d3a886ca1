"""The guard of outgoing connections: the matrix of addresses, names that change, redirects."""

import asyncio
import ipaddress
import socket
import ssl

import pytest
import trustme

from sampan.hub.automation.addresses import AddressGuard, AddressNotAllowed
from sampan.hub.automation.outgoing import InvalidWebhookUrl, WebhookSender, check_url
from unit.hub.servers import make_tls
from unit.registry.registry_double import RegistryDouble, always

REFUSED = [
    *("127.0.0.1", "127.9.9.9", "0.0.0.0", "10.1.2.3", "172.16.0.1", "192.168.1.1"),
    *("169.254.169.254", "100.64.0.1", "100.100.100.200", "168.63.129.16", "192.0.0.192"),
    *("224.0.0.1", "240.0.0.1", "255.255.255.255", "198.18.0.1"),
    *("::", "::1", "fe80::1", "fc00::1", "fd00:ec2::254", "ff02::1", "2001:db8::1"),
    *("::ffff:127.0.0.1", "::ffff:10.0.0.1", "::127.0.0.1", "64:ff9b::7f00:1"),
    *("64:ff9b::a9fe:a9fe", "64:ff9b:1::7f00:1", "2002:7f00:1::", "2002:a00:1::1"),
    "2001:0:4136:e378:8000:63bf:f5ff:fffe",  # Teredo whose client is 10.0.0.1
    # 10.0.0.1 behind local NAT64 prefixes of 48, 56 and 64 bits (RFC 6052), then 8.8.8.8 or nothing
    *("64:ff9b:1:a00:0:100:808:808", "64:ff9b:1:a:0:1:808:808", "64:ff9b:1:0:a:0:100:0"),
    *("64:ff9b:1:a00:0:100::", "64:ff9b:1:a:0:1::", "64:ff9b:1::"),
]
REBINDING = [["127.0.0.2"], ["127.0.0.3"]]  # an allowed address first, then a forbidden one
PERMITTED = [
    *("8.8.8.8", "93.184.216.34", "2606:4700::1111", "::ffff:8.8.8.8", "64:ff9b::808:808"),
    *(f"64:ff9b:1:{end}" for end in (":808:808", "808:8:800::", "8:8:808::", "0:8:808:800:0")),
]


def test_only_public_addresses():
    permits = AddressGuard().is_permitted
    assert [
        text for text in REFUSED + PERMITTED if permits(ipaddress.ip_address(text))
    ] == PERMITTED


def test_an_allowed_network_permits_only_its_own_addresses():
    guard = AddressGuard([ipaddress.ip_network("10.1.0.0/16")])
    assert guard.is_permitted(ipaddress.ip_address("10.1.2.3"))
    assert guard.is_permitted(ipaddress.ip_address("::ffff:10.1.2.3"))
    assert not guard.is_permitted(ipaddress.ip_address("10.2.0.1"))
    assert not guard.is_permitted(ipaddress.ip_address("127.0.0.1"))


@pytest.mark.parametrize("host", ["127.1", "2130706433", "0x7f.1", "[::1]", "localhost"])
def test_alternative_spellings_of_localhost(host):
    with pytest.raises(AddressNotAllowed):
        asyncio.run(AddressGuard().resolve_permitted(host, 80))


@pytest.mark.parametrize(
    "url",
    [
        *("ftp://h/x", "file:///etc/passwd", "http://", "https://u:p@h/", "http://h:99999/"),
        *("http://h/a b", "http://h/\nx", "gopher://h", "//h/x", "http://h:0/", "x" * 3000),
    ],
)
def test_urls_that_are_refused(url):
    with pytest.raises(InvalidWebhookUrl):
        check_url(url)


class Receiver(RegistryDouble):
    """Gives each request the same answer, also at 127.0.0.3, where names turn to."""

    def __init__(self, status=204, *, host="127.0.0.2", tls=None, **answer):
        super().__init__(always(status=status, **answer), tls, hosts=(host, "127.0.0.3"))


def allowing(answers=(), asked=None):
    """Return a guard that lets 127.0.0.2 pass. Names get the `answers`, the last ever after."""
    asked = [] if asked is None else asked

    async def resolve(host, port):
        asked.append(host)
        return answers[min(len(asked), len(answers)) - 1]

    networks = [ipaddress.ip_network("127.0.0.2/32")]
    return AddressGuard(networks, resolve=resolve) if answers else AddressGuard(networks)


def post(poster, url):
    return poster.post(url, b"{}", {"X-Hub-Event": "push"})


async def test_the_connection_goes_to_the_address_that_was_checked():
    asked = []
    async with Receiver() as good:
        poster = WebhookSender(allowing(REBINDING, asked))
        url = f"http://hooks.example:{good.port}/x"
        first = await post(poster, url)
        second = await post(poster, url)
    assert (first.status, second.status) == (204, 0)
    assert "isn't a public address" in second.error
    assert [headers["Host"] for headers in good.headers] == [f"hooks.example:{good.port}"]
    assert asked == ["hooks.example", "hooks.example"], "once for each connection"


async def test_a_name_with_good_and_bad_addresses_reaches_the_good_one_only():
    assert await allowing([["127.0.0.1", "127.0.0.2"]]).resolve_permitted("h", 80) == "127.0.0.2"


@pytest.mark.parametrize("status", [301, 302, 303, 307, 308])
async def test_redirects_to_other_hosts_are_not_followed(status):
    async with Receiver(host="127.0.0.1") as inner:
        to = {"Location": f"{inner.base}/secret"}
        async with Receiver(status, headers=to) as outer:
            outcome = await post(WebhookSender(allowing()), outer.base)
    assert not inner.requests
    assert not outcome.succeeded


async def test_a_redirect_within_the_host_is_checked_again():
    async with Receiver(307, headers={"Location": "/there"}) as outer:
        poster = WebhookSender(allowing(REBINDING))
        outcome = await post(poster, f"http://h.example:{outer.port}/")
    assert "isn't a public address" in outcome.error
    assert len(outer.requests) == 1


async def test_a_redirect_loop_terminates():
    async with Receiver(308, headers={"Location": "/again"}) as outer:
        outcome = await post(WebhookSender(allowing()), outer.base)
    assert outcome.error == "too many redirects"
    assert len(outer.requests) == 3


async def test_responses_are_bounded_in_size_and_time():
    async with Receiver(500, body=b"x" * 10_000_000) as outer:
        outcome = await post(WebhookSender(allowing()), outer.base)
    assert (outcome.status, len(outcome.response)) == (500, 2048)

    with socket.create_server(("127.0.0.2", 0)) as silent:
        url = f"http://127.0.0.2:{silent.getsockname()[1]}/"
        outcome = await post(WebhookSender(allowing(), timeout_s=0.2), url)
        with silent.accept()[0] as left, left.makefile("rb") as sent:
            assert await asyncio.to_thread(sent.read), "read to its end: the connection is closed"
    assert outcome.error == "no answer within 0.2 s"


async def test_certificates_are_checked_for_the_name(tmp_path):
    authority = trustme.CA()
    trust = ssl.create_default_context()
    authority.configure_trust(trust)
    guard = allowing(answers=[["127.0.0.2"]])
    async with Receiver(202, tls=make_tls(authority, "hooks.example")) as receiver:
        url = f"https://hooks.example:{receiver.port}/"
        good = await post(WebhookSender(guard, tls_context=trust), url)
        other = await post(WebhookSender(guard, tls_context=trust), url.replace("hooks", "other"))
        untrusted = await post(WebhookSender(guard), url)
    assert good.status == 202
    assert "certificate" in other.error
    assert "certificate" in untrusted.error
