from functools import partial

import pytest

from sampan.errors import InvalidArgument
from sampan.registry.settings import (
    RegistrySettings,
    check_registry_settings,
    is_insecure,
    list_endpoints,
)


def test_only_loopback_is_insecure_without_being_configured():
    for host in ("127.0.0.1:5000", "127.9.9.9", "localhost", "localhost:5000", "[::1]:5000"):
        assert is_insecure(RegistrySettings(), host)
    for host in ("10.0.0.1:5000", "reg.example", "localhost.example"):
        assert not is_insecure(RegistrySettings(), host)


@pytest.mark.parametrize("name", ["10.0.0.0/8", "10.0.0.1", "10.0.0.1:5000"])
def test_configured_hosts_and_networks_are_insecure(name):
    assert is_insecure(RegistrySettings(insecure=(name,)), "10.0.0.1:5000")


def bases(domain, *, pull=True, **settings):
    check_registry_settings(RegistrySettings(**settings))
    return [
        endpoint.base
        for endpoint in list_endpoints(RegistrySettings(**settings), domain, pull=pull)
    ]


def test_only_an_insecure_registry_is_offered_plain_http_and_tls_first():
    assert bases("reg.example") == ["https://reg.example"]
    assert bases("localhost:5000") == ["https://localhost:5000", "http://localhost:5000"]


def test_mirrors_serve_only_pulls_of_their_own_registry():
    own = {"docker.io": ("https://two.example/",), "reg.example": ("http://m.example",)}
    mirrored = partial(bases, mirrors=("https://one.example/hub/",), mirrors_of=own)
    hub = "https://registry-1.docker.io"
    assert mirrored("docker.io") == ["https://one.example/hub", "https://two.example", hub]
    assert mirrored("docker.io", pull=False) == [hub]
    assert mirrored("reg.example") == ["http://m.example", "https://reg.example"]
    assert mirrored("reg.example", pull=False) == ["https://reg.example"]
    assert mirrored("other.example") == ["https://other.example"]


def test_a_default_registry_stands_in_for_docker_hub():
    for pull in (True, False):
        assert bases("docker.io", pull=pull, default="hub.example:5") == ["https://hub.example:5"]
    assert bases("docker.io", default="localhost:5000")[-1] == "http://localhost:5000"


@pytest.mark.parametrize(
    "settings",
    [
        RegistrySettings(mirrors_of={"reg.example": ("ftp://m.example",)}),
        RegistrySettings(mirrors_of={"reg.example/x": ("https://m.example",)}),
        RegistrySettings(mirrors=("https://me:pw@m.example",)),
        RegistrySettings(default="https://hub.example"),
        RegistrySettings(mirrors=("mirror.example",)),
        RegistrySettings(mirrors=("https://mirror.example/path?query",)),
        RegistrySettings(mirrors=("https://mirror.example/#fragment",)),
        RegistrySettings(insecure=("http://reg.example",)),
    ],
)
def test_check_refuses_malformed_addresses(settings):
    with pytest.raises(InvalidArgument):
        check_registry_settings(settings)
