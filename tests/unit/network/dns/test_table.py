import pytest
from msgspec.structs import replace

from sampan.network.dns.table import DnsView, NameTable
from sampan.network.model import SandboxEndpoint

VIEW = DnsView({"n1": "net"})
WEB = SandboxEndpoint("e1", "n1", "net", ipv4="10.0.0.2", ipv6="fd00::2", dns_names=("web", "WWW"))
OTHER = SandboxEndpoint("e2", "n1", "net", ipv4="10.0.0.3", dns_names=("other", "www"))


@pytest.fixture
def names():
    made = NameTable()
    made.add(WEB)
    return made


def resolve(names, name, view=VIEW):
    return [endpoint.ipv4 for endpoint in names.resolve(view, name)]


def test_a_shared_name_is_removed_with_its_last_endpoint(names):
    names.add(OTHER)
    assert resolve(names, "www.") == ["10.0.0.2", "10.0.0.3"]
    names.remove(SandboxEndpoint("e1", "n1", "net"))  # its id is enough
    assert (resolve(names, "www"), resolve(names, "web")) == (["10.0.0.3"], [])
    assert names.resolve_reverse(VIEW, "fd00::2") == names.resolve_reverse(VIEW, "10.0.0.2") == ""
    names.remove(OTHER)
    assert resolve(names, "www") == []


def test_names_and_links_are_scoped_to_their_network(names):
    names.add(SandboxEndpoint("e3", "n2", "other", ipv4="10.1.0.3", dns_names=("far",)))
    assert (resolve(names, "web.net"), resolve(names, "far")) == (["10.0.0.2"], [])
    view = DnsView({"n1": "net", "n2": "other"}, {("n1", "x"): "web", ("n1", "y"): "far"})
    assert (resolve(names, "X", view), resolve(names, "y", view)) == (["10.0.0.2"], [])


def test_renamed_endpoint_has_its_new_names_only(names):
    names.add(replace(WEB, dns_names=("site",)))
    assert (resolve(names, "site"), resolve(names, "web")) == (["10.0.0.2"], [])
    assert names.resolve_reverse(VIEW, "10.0.0.2") == "site.net"


def test_an_address_reused_by_another_endpoint_remains_assigned_to_it(names):
    names.add(replace(OTHER, ipv4="10.0.0.2"))
    for _ in range(2):  # again: nothing is left to remove
        names.remove(WEB)
        assert names.resolve_reverse(VIEW, "10.0.0.2") == "other.net"
