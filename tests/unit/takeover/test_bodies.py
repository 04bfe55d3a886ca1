"""What an engine is asked for, so that it has again what another one's inspect shows."""

from sampan.takeover.bodies import (
    IdTranslation,
    order_by_need,
    order_to_start,
    render_container,
    render_endpoints,
    render_later_endpoints,
    render_network,
    render_volume,
)

NONE = IdTranslation({}, {})


def inspect(identifier="a" * 64, name="web", *, host=None, networks=None, **more):
    return {
        "Id": identifier,
        "Name": f"/{name}",
        "Created": "2026-01-01",
        "Config": {"Hostname": "h", "Image": "nginx", "ExposedPorts": {"80/tcp": {}}},
        "HostConfig": {"NetworkMode": "default", **(host or {})},
        "NetworkSettings": {"Networks": networks or {}},
        "State": {"StartedAt": more.pop("started", "")},
        "Mounts": [],
        **more,
    }


def test_volumes_made_for_the_container_are_named_or_it_would_get_new_ones():
    mounts = [
        {"Type": "volume", "Name": "f00", "Destination": "/data", "RW": True},
        {"Type": "volume", "Name": "named", "Destination": "/named", "RW": True},
        {"Type": "volume", "Name": "ba5", "Destination": "/mount", "RW": True},
        {"Type": "volume", "Name": "0ff", "Destination": "/readonly", "RW": False},
        {"Type": "bind", "Source": "/srv", "Destination": "/srv"},
    ]
    host = {
        "Binds": ["named:/named", "/srv:/srv:ro"],
        "Mounts": [{"Type": "volume", "Target": "/mount"}],
    }
    made = render_container(inspect(host=host, Mounts=mounts), "nginx", NONE)["HostConfig"]
    assert made["Binds"] == ["named:/named", "/srv:/srv:ro", "f00:/data", "0ff:/readonly:ro"]
    assert made["Mounts"] == [{"Type": "volume", "Target": "/mount", "Source": "ba5"}]


def test_references_to_other_containers_and_networks_get_their_new_ids():
    names = IdTranslation({"old": "new"}, {"4e7": "apps"})
    host = {
        "NetworkMode": "container:old",
        "IpcMode": "container:old",
        "PidMode": "host",
        "VolumesFrom": ["old:ro", "byname"],
        "Links": ["/db:/web/database"],
        "PortBindings": {"80/tcp": []},
    }
    made = render_container(inspect(host=host), "nginx", names)
    assert made["HostConfig"]["NetworkMode"] == made["HostConfig"]["IpcMode"] == "container:new"
    assert made["HostConfig"]["PidMode"] == "host"
    assert made["HostConfig"]["VolumesFrom"] == ["new:ro", "byname"]
    assert made["HostConfig"]["Links"] == ["db:database"]
    assert made["Hostname"] == "", "the name and the ports are those of the other container"
    assert made["ExposedPorts"] is made["HostConfig"]["PortBindings"] is None
    assert names.translate_mode("4e7") == "apps"


def test_only_what_was_asked_of_a_network_is_asked_again():
    wished = {"IPAMConfig": {"IPv4Address": "10.0.0.9"}, "Aliases": ["database"]}
    given = {"IPAddress": "10.0.0.9", "EndpointID": "e", "MacAddress": "02:42:0a:00:00:09"}
    networks = {
        "apps": wished | given | {"Aliases": ["database", "a" * 12]},
        "more": {"IPAMConfig": None, "Aliases": None, "IPAddress": "10.1.0.2"},
    }
    container = inspect(host={"NetworkMode": "apps"}, networks=networks)
    asked = render_endpoints(container, NONE)["apps"]
    assert {key: value for key, value in asked.items() if value} == wished
    made = render_container(container, "nginx", NONE)
    assert list(made["NetworkingConfig"]["EndpointsConfig"]) == ["apps"]
    assert list(render_later_endpoints(container, NONE)) == ["more"]
    assert render_later_endpoints(inspect(networks={"bridge": {}}), NONE) == {}


def test_the_default_runtime_is_the_new_engines_own():
    for old, new in (("runc", ""), ("runsc", "runsc")):
        made = render_container(inspect(host={"Runtime": old}), "x", NONE, default_runtime="runc")
        assert made["HostConfig"]["Runtime"] == new


def test_a_network_is_asked_for_with_its_addresses():
    pool = {"Subnet": "10.0.0.0/24", "Gateway": "10.0.0.1", "AuxiliaryAddresses": None}
    network = {"Name": "apps", "Id": "x", "Driver": "bridge", "IPAM": {"Config": [pool]}}
    body = render_network(network | {"Options": {"o": "1"}, "Labels": {"a": "b"}, "Scope": "local"})
    assert body["IPAM"]["Config"] == [{"Subnet": "10.0.0.0/24", "Gateway": "10.0.0.1"}]
    assert (body["Options"], body["Labels"]) == ({"o": "1"}, {"a": "b"})


def test_who_is_needed_comes_first():
    web = inspect("1" * 64, "web", host={"Links": ["/db:/web/db"]})
    side = inspect("2" * 64, "side", host={"NetworkMode": f"container:{'1' * 64}"})
    db = inspect("3" * 64, "db")
    mutual = inspect("4" * 64, "mutual", host={"VolumesFrom": ["mutual", "absent"]})
    order = [one["Name"] for one in order_by_need([side, web, mutual, db])]
    assert order == ["/db", "/web", "/side", "/mutual"]


def test_fixed_addresses_are_taken_before_others_are_given_out():
    fixed = {"apps": {"IPAMConfig": {"IPv4Address": "10.0.0.2"}}}
    first = inspect("1" * 64, "first", started="2026-01-01")
    second = inspect("2" * 64, "second", started="2026-01-02")
    last = inspect("3" * 64, "last", started="2026-01-03", networks=fixed)
    order = [one["Name"] for one in order_to_start([second, last, first])]
    assert order == ["/last", "/first", "/second"]


def test_a_volume_comes_without_its_quota():
    options = {"type": "none", "device": "/srv", "o": "bind", "size": "5G"}
    made = render_volume({"Name": "data", "Driver": "local", "Options": options})
    assert made["DriverOpts"] == {"type": "none", "device": "/srv", "o": "bind"}
