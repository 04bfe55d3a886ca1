import pytest

from sampan.linux.idmap import IdMap, IdRange
from sampan.runtime.spec.devices import Device
from sampan.runtime.spec.host_limits import HostLimits
from sampan.runtime.spec.spec_builder import SpecInput, SpecMount, SpecNamespaces, build_spec
from sampan.wire.containers import HostSettings, Ulimit


def spec(host=None, **changes):
    fields = {"args": ("true",), "env": ("A=b",), "rootfs": "/rootfs", "hostname": "box"}
    fields |= {
        "host": host or HostSettings(),
        "host_limits": HostLimits(),
        "cgroup_path": "/sampan/x",
    }
    return build_spec(SpecInput(**fields | changes))


def destinations(oci_spec):
    return [mount["destination"] for mount in oci_spec["mounts"]]


def mount_at(place, oci_spec):
    return next((mount for mount in oci_spec["mounts"] if mount["destination"] == place), {})


def test_the_plain_container_has_dockers_defaults():
    oci_spec = spec()
    assert oci_spec["root"] == {"path": "/rootfs", "readonly": False}
    assert oci_spec["hostname"] == "box"
    kinds = {n["type"] for n in oci_spec["linux"]["namespaces"]}
    assert kinds == {"mount", "network", "uts", "pid", "ipc"}
    assert oci_spec["process"]["capabilities"]["inheritable"] == []
    assert len(oci_spec["process"]["capabilities"]["bounding"]) == 14
    assert "/proc/kcore" in oci_spec["linux"]["maskedPaths"]
    assert "/proc/sys" in oci_spec["linux"]["readonlyPaths"]
    first, *others = oci_spec["linux"]["resources"]["devices"]
    assert first == {"allow": False, "access": "rwm"}
    assert all(rule["allow"] for rule in others), "crun 1.18 and systemd take no other denial"
    assert oci_spec["linux"]["sysctl"]["net.ipv4.ip_unprivileged_port_start"] == "0"
    assert destinations(oci_spec)[0] == "/proc"


def test_a_mount_replaces_the_default_at_its_destination():
    mount = SpecMount("bind", "/x", "/dev/shm", ("rbind",))
    oci_spec = spec(mounts=(mount,))
    assert destinations(oci_spec).count("/dev/shm") == 1
    assert oci_spec["mounts"][-1]["source"] == "/x"


def test_a_mount_of_dev_drops_the_defaults_below():
    oci_spec = spec(mounts=(SpecMount("bind", "/dev", "/dev", ("rbind",)),))
    assert [d for d in destinations(oci_spec) if d.startswith("/dev")] == ["/dev"]


@pytest.mark.parametrize(
    ("path", "expected"), [("", "shm"), ("/shared", "/shared"), ("none", None)]
)
def test_shared_memory_is_private_shared_or_absent(path, expected):
    assert mount_at("/dev/shm", spec(shm_path=path)).get("source") == expected


def test_shm_size_sets_the_mount_size():
    assert "size=8388608" in mount_at("/dev/shm", spec(HostSettings(ShmSize=8 << 20)))["options"]


def test_privileged_masks_nothing_and_may_use_every_device():
    oci_spec = spec(HostSettings(Privileged=True))
    assert oci_spec["linux"]["maskedPaths"] == []
    assert oci_spec["linux"]["readonlyPaths"] == []
    assert "seccomp" not in oci_spec["linux"]
    assert oci_spec["linux"]["resources"]["devices"] == [{"allow": True, "access": "rwm"}]


@pytest.mark.parametrize(
    ("privileged", "options", "writable"),
    [
        (False, [], False),
        (True, [], True),
        (False, ["writable-cgroups=true"], True),
        (True, ["writable-cgroups=false"], False),
    ],
)
def test_cgroups_are_writable_if_asked_for_or_privileged(privileged, options, writable):
    oci_spec = spec(HostSettings(Privileged=privileged, SecurityOpt=options))
    assert ("ro" not in mount_at("/sys/fs/cgroup", oci_spec)["options"]) is writable
    assert ("ro" not in mount_at("/sys", oci_spec)["options"]) is privileged


def test_host_namespaces_are_left_out_and_paths_joined():
    places = SpecNamespaces(network="/run/netns/x", pid="host", uts="host", cgroup="")
    oci_spec = spec(namespaces=places)
    kinds = {n["type"]: n.get("path") for n in oci_spec["linux"]["namespaces"]}
    assert kinds == {"mount": None, "network": "/run/netns/x", "ipc": None, "cgroup": None}
    assert "hostname" not in oci_spec


def test_host_network_keeps_the_hosts_settings():
    assert "sysctl" not in spec(namespaces=SpecNamespaces(network="host"))["linux"]


def test_device_limits_that_the_kernel_does_not_support_are_dropped():
    block_io = {"weightDevice": [{"weight": 5}], "throttleReadBpsDevice": [{"rate": 9}]}
    facts = HostLimits(unsupported=frozenset({"BlkioWeightDevice"}))
    limits = spec(block_io=block_io, host_limits=facts)["linux"]["resources"]["blockIO"]
    assert limits == {"throttleReadBpsDevice": [{"rate": 9}]}


def test_host_ipc_message_queues_need_no_host_mount():
    assert mount_at("/dev/mqueue", spec(namespaces=SpecNamespaces(ipc="host")))["type"] == "mqueue"


def test_init_is_prepended_to_the_command_if_it_would_be_pid_1():
    oci_spec = spec(init_path="/usr/bin/tini-static")
    assert oci_spec["process"]["args"] == ["/sbin/docker-init", "--", "true"]
    assert oci_spec["mounts"][-1]["source"] == "/usr/bin/tini-static"
    oci_spec = spec(init_path="/usr/bin/tini-static", namespaces=SpecNamespaces(pid="host"))
    assert oci_spec["process"]["args"] == ["true"]


def test_devices_are_made_and_allowed():
    device = Device(
        path="/dev/x", kind="c", major=1, minor=3, mode=0o666, uid=0, gid=0, access="rw"
    )
    oci_spec = spec(HostSettings(DeviceCgroupRules=["c 10:* m"]), devices=(device,))
    assert oci_spec["linux"]["devices"][0]["path"] == "/dev/x"
    assert oci_spec["linux"]["resources"]["devices"][-2:] == [
        {"allow": True, "type": "c", "major": 1, "minor": 3, "access": "rw"},
        {"allow": True, "type": "c", "access": "m", "major": 10},
    ]


@pytest.mark.parametrize(
    ("option", "expected"),
    [
        ("no-new-privileges", True),
        ("no-new-privileges:true", True),
        ("no-new-privileges=false", False),
        ("label=disable", False),
    ],
)
def test_no_new_privileges_is_a_security_option(option, expected):
    oci_spec = spec(HostSettings(SecurityOpt=[option]))
    assert oci_spec["process"]["noNewPrivileges"] is expected


def test_open_files_are_limited_by_default():
    files = {"type": "RLIMIT_NOFILE", "soft": 1024, "hard": 524288}
    assert spec()["process"]["rlimits"] == [files]
    nproc = Ulimit(Name="nproc", Soft=3, Hard=4)
    assert spec(HostSettings(Ulimits=[nproc]))["process"]["rlimits"][0] == files
    low = spec(host_limits=HostLimits(max_open_files=4096))["process"]["rlimits"]
    assert low == [{**files, "hard": 4096}]


def test_container_ulimits_override_daemon_defaults():
    daemons = (Ulimit(Name="nofile", Soft=8, Hard=9), Ulimit(Name="nproc", Soft=3, Hard=4))
    own = HostSettings(Ulimits=[Ulimit(Name="nofile", Soft=1, Hard=2)])
    oci_spec = spec(own, default_ulimits=daemons)
    assert oci_spec["process"]["rlimits"] == [
        {"type": "RLIMIT_NOFILE", "soft": 1, "hard": 2},
        {"type": "RLIMIT_NPROC", "soft": 3, "hard": 4},
    ]


def test_shared_mounts_set_the_rootfs_propagation():
    shared = SpecMount("bind", "/a", "/a", ("rbind", "rshared"))
    assert spec(mounts=(shared,))["linux"]["rootfsPropagation"] == "shared"
    assert "rootfsPropagation" not in spec()["linux"]


def test_domainname_is_a_kernel_setting():
    assert spec(domainname="example.org")["linux"]["sysctl"]["kernel.domainname"] == "example.org"


def test_apparmor_goes_to_the_process_where_there_is_a_profile():
    assert spec(HostSettings(), apparmor="mine")["process"]["apparmorProfile"] == "mine"
    assert "apparmorProfile" not in spec(HostSettings())["process"]


def test_a_user_namespace_comes_with_its_users_and_groups():
    ids = IdMap((IdRange(0, 100000, 65536),), (IdRange(0, 200000, 1000),))
    namespaces = SpecNamespaces(user="/proc/1/fd/3", ipc="host")
    oci_spec = spec(ids=ids, namespaces=namespaces)
    linux = oci_spec["linux"]
    assert {"type": "user", "path": "/proc/1/fd/3"} in linux["namespaces"]
    assert linux["uidMappings"] == [{"containerID": 0, "hostID": 100000, "size": 65536}]
    assert linux["gidMappings"][0]["hostID"] == 200000
    assert linux["sysctl"]["net.ipv4.ping_group_range"] == "0 999"
    assert "/dev/mqueue" not in destinations(oci_spec)  # the host's can't be mounted there


def test_a_container_runs_directly_in_its_scope_and_leaves_no_failed_unit():
    wish = HostSettings(Annotations={"run.oci.systemd.subgroup": "x", "a": "b"})
    oci_spec = spec(wish, cgroup_path="/web.slice/web-1.slice/docker-1f.scope")
    assert oci_spec["linux"]["cgroupsPath"] == "web-1.slice:docker:1f"
    assert oci_spec["annotations"] == {
        "a": "b",
        "org.systemd.property.TasksMax": "uint64 18446744073709551615",
        "run.oci.systemd.subgroup": "",
        "org.systemd.property.CollectMode": "'inactive-or-failed'",
    }
