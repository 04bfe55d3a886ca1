from sampan.lib.dataclass import replace
from sampan.network.model import SandboxEndpoint
from sampan.network.names.table import NameTable, View

VIEW = View({"n1": "net"})
WEB = SandboxEndpoint("e1", "n1", "net", ipv4="10.0.0.2", ipv6="fd00::2", dns_names=("web", "WWW"))
OTHER = SandboxEndpoint("e2", "n1", "net", ipv4="10.0.0.3", dns_names=("other", "www"))


def resolve(names, name):
    return [endpoint.ipv4 for endpoint in names.resolve(VIEW, name)]


def test_shared_name_goes_with_the_last_endpoint_that_has_it():
    names = NameTable()
    for endpoint in (WEB, OTHER):
        names.add(endpoint)
    assert resolve(names, "www") == ["10.0.0.2", "10.0.0.3"]
    names.remove(WEB)
    assert (resolve(names, "www"), resolve(names, "web")) == (["10.0.0.3"], [])
    assert names.reverse(VIEW, "fd00::2") == ""
    names.remove(OTHER)
    assert resolve(names, "www") == []


def test_renamed_endpoint_has_its_new_names_only():
    names = NameTable()
    names.add(WEB)
    names.add(replace(WEB, dns_names=("site",)))
    assert (resolve(names, "site"), resolve(names, "web")) == (["10.0.0.2"], [])
    assert names.reverse(VIEW, "10.0.0.2") == "site.net"


def test_address_that_another_endpoint_has_taken_stays_its():
    names = NameTable()
    names.add(WEB)
    names.add(replace(OTHER, ipv4="10.0.0.2"))
    names.remove(WEB)
    assert names.reverse(VIEW, "10.0.0.2") == "other.net"
    names.remove(WEB)  # again: nothing is left to remove
    assert names.reverse(VIEW, "10.0.0.2") == "other.net"
