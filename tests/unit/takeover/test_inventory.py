from sampan.linux.idmap import IdMap, IdRange
from sampan.takeover.inventory import (
    explain_unmovable_container,
    explain_unmovable_network,
    explain_unmovable_volume,
    find_bip,
    find_userns_remap,
    has_local_data,
)

USERNS = {"SecurityOptions": ["name=seccomp,profile=default", "name=userns"]}


def test_userns_remap_of_dockerd_is_detected_from_its_data_root():
    shift = find_userns_remap({**USERNS, "DockerRootDir": "/var/lib/docker/3000000000.3000000001"})
    assert shift == IdMap((IdRange(0, 3000000000, 65536),), (IdRange(0, 3000000001, 65536),))


def test_other_engines_keep_the_owners_that_containers_see():
    assert find_userns_remap({**USERNS, "DockerRootDir": "/var/lib/sampan"}) is None
    assert (
        find_userns_remap({"SecurityOptions": [], "DockerRootDir": "/var/lib/docker/1.1"}) is None
    )


def test_objects_that_cannot_be_migrated_report_the_reason():
    config = {"Name": "/web.1.x", "Config": {"Labels": None}, "HostConfig": {"AutoRemove": False}}
    assert explain_unmovable_container(config) == ""
    assert "--rm" in explain_unmovable_container({**config, "HostConfig": {"AutoRemove": True}})
    task = {"Labels": {"com.docker.swarm.task.name": "web.1.x"}}
    assert explain_unmovable_container({**config, "Name": "/of-its-image", "Config": task}) == ""
    assert "swarm" in explain_unmovable_container({**config, "Config": task})
    assert explain_unmovable_network({"Name": "x", "Driver": "weave", "Scope": "local"})
    assert explain_unmovable_network({"Name": "x", "Driver": "macvlan", "Scope": "local"}) == ""
    assert explain_unmovable_volume({"Driver": "rexray"})


def test_externally_mounted_data_is_not_moved():
    assert has_local_data({"Options": None})
    assert not has_local_data({"Options": {"type": "nfs", "device": ":/x", "o": "addr=1.2.3.4"}})


def test_the_address_of_the_default_bridge():
    config = [{"Subnet": "fd00::/64"}, {"Subnet": "172.17.0.0/16"}]
    assert find_bip([{"Name": "bridge", "IPAM": {"Config": config}}]) == "172.17.0.1/16"
    assert find_bip([]) == ""
