"""What an engine is asked for, so that it has again what another one's inspect shows."""

from sampan.engine.definitions.inspected import (
    InspectedContainer,
    define_container,
    define_network,
    define_volume,
)
from sampan.engine.definitions.order import sort_for_create
from sampan.oci.image_config import ImageRunConfig
from sampan.takeover.bodies import define_for_ordering, render_container, sort_to_start
from sampan.wire import codec
from sampan.wire.networks import NetworkView
from sampan.wire.volumes import VolumeView


def render(document, names=None, runtime="", **image):
    """Return the body of the creation, and the networks to connect afterwards."""
    inspected = codec.convert(document, InspectedContainer)
    definition = define_container(inspected, ImageRunConfig(**image), names or {}, runtime)
    return codec.to_plain(render_container(definition, "nginx"))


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


def test_anonymous_volumes_are_referenced_by_name_so_that_they_are_reused():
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
    made = render(inspect(host=host, Mounts=mounts))[0]["HostConfig"]
    assert made["Binds"] == ["named:/named", "/srv:/srv:ro", "f00:/data", "0ff:/readonly:ro"]
    assert made["Mounts"] == [{"Type": "volume", "Target": "/mount", "Source": "ba5"}]


def test_references_to_other_containers_and_networks_are_by_name():
    names = {"old": "new", "4e7": "apps"}
    host = {
        "NetworkMode": "container:old",
        "IpcMode": "container:old",
        "PidMode": "host",
        "VolumesFrom": ["old:ro", "byname"],
        "Links": ["/db:/web/database"],
        "PortBindings": {"80/tcp": []},
    }
    made, _ = render(inspect(host=host), names)
    assert made["HostConfig"]["NetworkMode"] == made["HostConfig"]["IpcMode"] == "container:new"
    assert made["HostConfig"]["PidMode"] == "host"
    assert made["HostConfig"]["VolumesFrom"] == ["new:ro", "byname"]
    assert made["HostConfig"]["Links"] == ["db:database"]
    assert made["Hostname"] == "", "the name and the ports are those of the other container"
    assert made.get("ExposedPorts") is made["HostConfig"]["PortBindings"] is None
    assert (
        render(inspect(host={"NetworkMode": "4e7"}), names)[0]["HostConfig"]["NetworkMode"]
        == "apps"
    )


def test_only_explicit_endpoint_settings_are_carried_over():
    wished = {"IPAMConfig": {"IPv4Address": "10.0.0.9"}, "Aliases": ["database"]}
    given = {"IPAddress": "10.0.0.9", "EndpointID": "e", "MacAddress": "02:42:0a:00:00:09"}
    networks = {
        "apps": wished | given | {"Aliases": ["database", "a" * 12]},
        "more": {"IPAMConfig": None, "Aliases": None, "IPAddress": "10.1.0.2"},
    }
    container = inspect(host={"NetworkMode": "apps"}, networks=networks)
    made, later = render(container)
    asked = made["NetworkingConfig"]["EndpointsConfig"]["apps"]
    assert {key: value for key, value in asked.items() if value} == wished
    assert list(made["NetworkingConfig"]["EndpointsConfig"]) == ["apps"]
    assert list(later) == ["more"]
    assert render(inspect(networks={"bridge": {}}))[1] == {}


def test_the_default_runtime_maps_to_the_default_of_the_new_engine():
    for old, new in (("runc", ""), ("runsc", "runsc")):
        made, _ = render(inspect(host={"Runtime": old}), runtime="runc")
        assert made["HostConfig"].get("Runtime", "") == new


def test_a_network_is_created_with_its_addresses():
    pool = {"Subnet": "10.0.0.0/24", "Gateway": "10.0.0.1", "AuxiliaryAddresses": None}
    network = {"Name": "apps", "Id": "x", "Driver": "bridge", "IPAM": {"Config": [pool]}}
    network |= {"Options": {"o": "1"}, "Labels": {"a": "b"}, "Scope": "local"}
    body = codec.to_plain(define_network(codec.convert(network, NetworkView)))
    assert body["IPAM"]["Config"] == [{"Subnet": "10.0.0.0/24", "Gateway": "10.0.0.1"}]
    assert (body["Options"], body["Labels"]) == ({"o": "1"}, {"a": "b"})


def test_dependencies_come_first():
    web = inspect("1" * 64, "web", host={"Links": ["/db:/web/db"]})
    side = inspect("2" * 64, "side", host={"NetworkMode": f"container:{'1' * 64}"})
    db = inspect("3" * 64, "db")
    mutual = inspect("4" * 64, "mutual", host={"VolumesFrom": ["mutual", "absent"]})
    order = [
        definition.Name
        for definition in sort_for_create(define_for_ordering([side, web, mutual, db]))
    ]
    assert order == ["db", "web", "side", "mutual"]


def test_fixed_addresses_are_taken_before_others_are_given_out():
    fixed = {"apps": {"IPAMConfig": {"IPv4Address": "10.0.0.2"}}}
    first = inspect("1" * 64, "first", started="2026-01-01T00:00:00Z")
    second = inspect("2" * 64, "second", started="2026-01-02T00:00:00Z")
    last = inspect("3" * 64, "last", started="2026-01-03T00:00:00Z", networks=fixed)
    order = [entry["Name"] for entry in sort_to_start([second, last, first])]
    assert order == ["/last", "/first", "/second"]


def test_a_volume_is_migrated_without_its_quota():
    options = {"type": "none", "device": "/srv", "o": "bind", "size": "5G"}
    made = define_volume(VolumeView(Name="data", Options=options))
    assert made.DriverOpts == {"type": "none", "device": "/srv", "o": "bind"}


def test_image_settings_and_labels_are_not_copied_to_the_container():
    image = {"Env": ["VERSION=1"], "Cmd": ["run-1"], "Labels": {"org.sampan.update": "digest"}}
    made, _ = render(inspect(Config={**image, "Env": ["A=1", "VERSION=1"]}), **image)
    assert (made["Env"], made["Cmd"], made["Labels"]) == (["A=1"], None, {})


def test_a_service_starts_after_those_that_it_depends_on():
    def serve(name, day, needs=""):
        labels = {"project": "p", "service": name, "depends_on": needs}
        config = {"Labels": {f"com.docker.compose.{key}": text for key, text in labels.items()}}
        return inspect(name, name, Config=config, started=f"2026-01-0{day}T00:00:00Z")

    order = sort_to_start([serve("web", 1, "db:service_healthy:false"), serve("db", 2)])
    assert [entry["Id"] for entry in order] == ["db", "web"]
