"""Behind reverse proxies: whose address counts, and what of the headers is believed."""

import ipaddress
import os
from functools import partialmethod

import pytest

from sampan.errors import InvalidArgument
from sampan.hub.accounts import throttle
from sampan.hub.config import HubConfig
from sampan.hub.proxies import ForwardedClient, find_client
from sampan.hub.wiring import Hub
from unit.hub.running import RegistryClient
from unit.hub.whole import Visitor, WholeHub, basic

FREE = 3  # failures, so that the test needn't hash thirty passwords
PROXY = "10.0.0.2"
CALLER = "198.51.100.7"
TRUSTED = tuple(map(ipaddress.ip_network, ("10.0.0.0/8", "fd00::/8")))


@pytest.mark.parametrize(
    ("peer", "forwarded", "schemes", "expected"),
    [
        (PROXY, [CALLER], ["https"], (CALLER, "https")),
        # whatever the caller wrote stands left of what proxies know
        (PROXY, ["1.1.1.1", "10.9.9.9", CALLER], [], (CALLER,)),
        # two proxies, each of which appended
        (PROXY, ["6.6.6.6", CALLER, "10.0.0.9"], ["gopher", "https", "http"], (CALLER, "https")),
        (PROXY, [CALLER, "10.0.0.9"], ["https"], (CALLER, "https")),
        # nobody who isn't a trusted proxy is believed
        (CALLER, ["10.0.0.1"], ["https"], (CALLER,)),
        (CALLER, [], [], (CALLER,)),
        # a proxy's own request, or one that only proxies passed on
        (PROXY, [], [], (PROXY,)),
        (PROXY, ["10.0.0.5"], [], ("10.0.0.5",)),
        # other ways to write addresses; what can't be read ends the list
        ("::ffff:10.0.0.2", ["[2001:db8::1]:443"], [], ("2001:db8::1",)),
        ("fd00::2", [f"{CALLER}:5000"], [], (CALLER,)),
        (PROXY, ["1.1.1.1", "unknown", "10.0.0.7"], [], ("10.0.0.7",)),
        (PROXY, [CALLER], ["javascript"], (CALLER,)),
        ("", [CALLER], ["https"], ("",)),
    ],
)
def test_the_client_is_the_rightmost_address_that_is_not_a_proxy(
    peer, forwarded, schemes, expected
):
    assert find_client(peer, forwarded, schemes, TRUSTED) == ForwardedClient(*expected)


@pytest.mark.parametrize(
    ("peer", "hosts", "expected"),
    [
        (PROXY, ["Hub.Example:8443"], "hub.example:8443"),
        (PROXY, ["evil.example", "hub.example"], "hub.example"),
        (PROXY, ["[2001:db8::1]:5000"], "[2001:db8::1]:5000"),
        (PROXY, ["hub.example/x"], ""),
        (PROXY, ['hub"'], ""),
        (CALLER, ["hub.example"], ""),
    ],
)
def test_the_host_is_the_one_that_the_client_requested(peer, hosts, expected):
    assert find_client(peer, [CALLER], [], TRUSTED, hosts).host == expected


@pytest.fixture(autouse=True)
def few(monkeypatch):
    monkeypatch.setattr(throttle, "ADDRESS_FAILURE_THRESHOLD", FREE)


@pytest.fixture(scope="module")
def proxied(tmp_path_factory):
    with WholeHub(tmp_path_factory.mktemp("hub"), "alice", trusted_proxies=("127.0.0.0/8",)) as hub:
        yield hub


def _fail(hub, number, address):
    header = basic(f"user{number}", "wrong-wrong")
    return hub.get("/token", Authorization=header, X_Forwarded_For=address).status


def test_failed_logins_count_for_the_caller_s_address(proxied):
    for number in range(FREE):
        assert _fail(proxied, number, "1.2.3.4, 198.51.100.6") == 401
    assert _fail(proxied, "x", "5.6.7.8, 198.51.100.6") == 429, "what it makes up doesn't help"
    assert _fail(proxied, "x", "198.51.100.8") == 401


def test_without_the_setting_no_proxy_is_trusted(tmp_path):
    with WholeHub(tmp_path, "alice") as hub:
        for number in range(FREE):
            _fail(hub, number, f"198.51.100.{number}")
        assert _fail(hub, "x", "198.51.100.200") == 429
        answer = hub.get("/v2/", Authorization=basic("x", "wrong-wrong"))
        assert (answer.status, answer.code) == (429, "TOOMANYREQUESTS")
        assert int(answer.headers["Retry-After"]) >= 1
        said = {"X_Forwarded_Proto": "https", "X_Forwarded_Host": "evil.example"}
        assert hub.find_realm(Host="hub.example", **said) == "http://hub.example/token"


@pytest.mark.parametrize("trusted", [(), ("10.0.0.0/8",)])
def test_an_unconfigured_proxy_is_logged_once(tmp_path, caplog, trusted):
    with WholeHub(tmp_path, trusted_proxies=trusted) as hub:
        hub.get("/v2/", X_Forwarded_For=CALLER)
        assert "X-Forwarded-Proto" not in caplog.text
        for _ in range(3):
            hub.get("/v2/", X_Forwarded_Proto="https")
    (line,) = [message for message in caplog.messages if "X-Forwarded-Proto" in message]
    assert "address=127.0.0.1" in line
    assert "--trusted-proxy" in line


def test_the_scheme_is_the_one_that_the_client_used(proxied, caplog):
    seen = {"Host": "hub.example", "X_Forwarded_For": CALLER, "X_Forwarded_Proto": "https"}
    assert proxied.find_realm(**seen) == "https://hub.example/token"
    assert "Secure" in proxied.get("/login", **seen).headers["Set-Cookie"]
    assert "X-Forwarded-Proto" not in caplog.text, "a trusted proxy is no matter for the log"


def test_urls_in_responses_have_the_host_that_the_client_requested(proxied):
    """The proxy asks the hub by another name, as Apache's does."""
    seen = {"X_Forwarded_For": CALLER, "X_Forwarded_Host": "hub.example"}
    assert proxied.find_realm(Host="127.0.0.1:5000", **seen) == "http://hub.example/token"
    proxied.push("alice/app", "1", who="alice")
    assert b"docker pull hub.example/alice/app" in proxied.get("/r/alice/app", **seen).body


def test_pages_and_the_registry_work_through_a_proxy(proxied, monkeypatch):
    """Forms and uploads read their bodies behind the middleware; files are still sent as such."""
    said = {"X_Forwarded_For": CALLER, "X_Forwarded_Proto": "https"}
    monkeypatch.setattr(RegistryClient, "call", partialmethod(RegistryClient.call, **said))
    visitor = Visitor(proxied, "alice")
    assert visitor.open("/settings").status == 200
    layer = os.urandom(300_000)
    docker = proxied.docker("alice/app", "alice")
    docker.push_image("1", layer)
    assert docker.has_blob(layer)


def test_an_invalid_network_is_refused(tmp_path):
    with pytest.raises(InvalidArgument, match="isn't a network"):
        Hub(HubConfig(root=tmp_path, trusted_proxies=("proxy.example",)))
