"""NO_PROXY and its kin as Go's programs read them."""

import pytest

from sampan.lib.web.proxies import Proxies, read_proxies
from sampan.lib.web.url_secrets import redact_address


@pytest.mark.parametrize(
    ("no_proxy", "url"),
    [
        ("*", "https://reg.corp/"),
        ("10.0.0.0/8", "https://10.1.2.3:5000/"),
        ("fd00::/8", "https://[fd00::1]:5000/"),
        ("10.1.2.3", "https://10.1.2.3:5000/"),
        ("10.1.2.3:5000", "https://10.1.2.3:5000/"),
        ("[fd00::1]:443", "https://[fd00::1]/"),
        ("other, REG.corp", "https://reg.corp/"),
        ("reg.corp", "https://REG.corp/v2/"),
        ("reg.corp:5000", "https://reg.corp:5000/"),
        ("reg.corp:443", "https://reg.corp/"),
        ("corp", "http://reg.corp/"),
        (".corp", "http://reg.corp/"),
        ("*.corp", "http://reg.corp/"),
        ("", "http://localhost:5000/"),
        ("", "http://127.8.0.1/"),
        ("", "https://[::1]:5000/"),
        ("reg.corp", "http://name:word@reg.corp/"),
    ],
)
def test_urls_that_bypass_the_proxy(no_proxy, url):
    assert Proxies("http://p:1", "http://p:1", no_proxy).find(url) is None


@pytest.mark.parametrize(
    ("no_proxy", "url"),
    [
        ("", "https://reg.corp/"),
        (",", "https://reg.corp/"),
        ("10.0.0.0/8", "https://11.1.2.3/"),
        ("10.0.0.0/8", "https://reg.corp/"),
        ("10.0.0.0/99", "https://10.1.2.3/"),
        ("reg.corp:5000", "https://reg.corp/"),
        ("reg.corp", "https://myreg.corp/"),
        (".corp", "https://corp/"),
        ("*corp", "https://10.1.2.3/"),
        (":443", "https://reg.corp/"),
    ],
)
def test_urls_that_use_the_proxy(no_proxy, url):
    assert Proxies("http://p:1", "http://p:2", no_proxy).find(url) == "http://p:2"


def test_a_proxy_without_a_scheme_speaks_http():
    proxies = Proxies(http="proxy:3128")
    assert proxies.find("http://reg.corp/") == "http://proxy:3128"
    assert proxies.find("https://reg.corp/") is None


def test_uppercase_environment_variables_take_precedence():
    environment = {"HTTP_PROXY": "a", "http_proxy": "b", "https_proxy": "c", "NO_PROXY": ""}
    assert read_proxies(environment) == Proxies("a", "c", "")


@pytest.mark.parametrize(
    ("proxy", "shown"),
    [
        ("http://ann:secret@proxy:3128/", "http://xxxxx:xxxxx@proxy:3128/"),
        ("ann:secret@proxy:3128", "xxxxx:xxxxx@proxy:3128"),
        ("http://proxy:3128", "http://proxy:3128"),
        ("", ""),
    ],
)
def test_passwords_of_proxies_are_not_shown(proxy, shown):
    assert redact_address(proxy) == shown
