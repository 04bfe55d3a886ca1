import pytest
from msgspec.structs import replace

from sampan.engine.containers.create import links
from sampan.engine.containers.create.links import make_link_environment, make_link_rules
from sampan.engine.containers.record import NetworkMembership
from sampan.errors import InvalidArgument
from sampan.network.model import SandboxEndpoint
from sampan.network.ports.ruleset import LinkRule
from sampan.wire.containers import EndpointSettings
from unit.engine.containers.samples import container


@pytest.mark.parametrize(
    ("text", "pair"),
    [
        ("db", ("db", "db")),
        ("db1:db", ("db1", "db")),
        ("db1:/db", ("db1", "db")),
        ("/db1:/web/db", ("db1", "db")),
    ],
)
def test_links_have_several_spellings(text, pair):
    assert links.parse_link(text) == pair


def test_an_invalid_link_is_refused():
    with pytest.raises(InvalidArgument, match="bad format for links: a:b:c"):
        links.parse_link("a:b:c")


def test_the_whole_environment_and_a_block_per_port_are_copied():
    parent = container(name="web")
    exposed = {"80/tcp": {}, "81/tcp": {}, "9/udp": {}}
    target = container(name="db1", Env=["TOKEN=t", "PATH=/bin"], ExposedPorts=exposed)
    environment = make_link_environment(parent, target, "my-db", "172.17.0.2")
    assert environment[0] == "MY_DB_PORT=tcp://172.17.0.2:80"
    assert {
        "MY_DB_PORT_80_TCP_START=tcp://172.17.0.2:80",
        "MY_DB_PORT_80_TCP_PORT_END=81",
        "MY_DB_PORT_81_TCP_ADDR=172.17.0.2",
        "MY_DB_PORT_9_UDP=udp://172.17.0.2:9",
        "MY_DB_NAME=/web/my-db",
        "MY_DB_ENV_TOKEN=t",
    } <= set(environment)
    assert not any("PATH" in entry for entry in environment)


def test_an_alias_that_is_the_name_prints_once():
    target = container(name="db")
    assert links.format_hosts_entry(target, "db") == f"db {target.config.Hostname}"
    assert links.format_hosts_entry(target, "x") == f"x {target.config.Hostname} db"


def test_inspect_shows_the_long_form():
    assert links.format_link(container(name="web"), container(name="db1"), "db") == "/db1:/web/db"


def on_bridge(record, address):
    end = SandboxEndpoint("e", "n", "bridge", ipv4=address)
    return replace(record, networks={"bridge": NetworkMembership("n", EndpointSettings(), end)})


def test_a_link_opens_the_ports_that_are_exposed():
    web = on_bridge(container(name="web"), "172.17.0.2")
    db = on_bridge(container(name="db", ExposedPorts={"5432/tcp": {}}), "172.17.0.3")
    assert make_link_rules(web, db, db) == [LinkRule("tcp", "172.17.0.2", "172.17.0.3", 5432)]
    sharing = container(name="sharing", ExposedPorts={"80/udp": {}})
    assert make_link_rules(web, sharing, db) == [LinkRule("udp", "172.17.0.2", "172.17.0.3", 80)]
    assert make_link_rules(web, sharing, sharing) == []
