"""CDI files, device requests and their edits, against the rules of the specification 1.1.0."""

import json

import pytest

from sampan.errors import Internal, Unsupported
from sampan.runtime.additions import SpecAdditions
from sampan.runtime.cdi.files import read_catalog
from sampan.runtime.runtimes import OciRuntime, Runtimes
from sampan.runtime.spec.host_limits import HostLimits
from sampan.runtime.spec.spec_builder import SpecInput, build_spec
from sampan.wire.containers import DeviceRequest, HostSettings
from support.programs import write_script

ENV = {"env": ["A=1"]}
NETWORK = {"netDevices": [{"hostInterfaceName": "vf0", "name": "net1"}]}


def write(path, devices=None, **more):
    named = [
        {"name": name, "containerEdits": edits} for name, edits in (devices or {"a": ENV}).items()
    ]
    path.parent.mkdir(exist_ok=True)
    path.write_text(json.dumps({"cdiVersion": "1.1.0", "kind": "v.com/c", "devices": named} | more))


@pytest.fixture
def edit(tmp_path):
    """Return the spec of a container with these requests, on a runtime with these features."""

    def apply(*requests, features=None, taken=(), linux=None, **settings):
        runtime = write_script(tmp_path / "runtime", f"echo '{json.dumps({'linux': features})}'")
        host = HostSettings(DeviceRequests=list(requests))
        wanted = {"args": ("sh",), "env": ("A=0", "B=0"), "rootfs": "/r", "cgroup_path": "/c"}
        spec = build_spec(SpecInput(host=host, host_limits=HostLimits(), uid=5, gid=6, **wanted))
        spec["linux"] |= linux or {}
        runtimes = Runtimes({"own": OciRuntime("own", str(runtime))}, default="own")
        additions = SpecAdditions(runtimes=runtimes, cdi_directories=(str(tmp_path),), **settings)
        additions.apply(spec, host, taken)
        return spec

    return apply


def cdi(*names):
    return DeviceRequest(Driver="cdi", DeviceIDs=[f"v.com/c={name}" for name in names])


@pytest.mark.parametrize(
    ("edits", "more", "fault"),
    [
        (ENV, {"other": 1}, "unknown field `other`"),
        (ENV, {"cdiVersion": "2.0.0"}, "invalid version"),
        (ENV, {"kind": "v.com"}, "invalid kind"),
        (ENV, {"devices": []}, "length >= 1"),
        (ENV, {"devices": [{"name": "a-", "containerEdits": ENV}]}, "invalid device name"),
        (ENV, {"devices": [{"name": "a", "containerEdits": ENV}] * 2}, "defined twice"),
        (ENV, {"cdiVersion": "v0.5.0", "kind": "v.com/c.d"}, "need cdiVersion 0.6.0"),
        ({"additionalGids": [1]}, {"cdiVersion": "0.6.0"}, "need cdiVersion 0.7.0"),
        (NETWORK, {"cdiVersion": "1.0.0"}, "need cdiVersion 1.1.0"),
        ({}, {}, "has no edits"),
        ({"env": ["A"]}, {}, "env[0]"),
        ({"hooks": [{"hookName": "early", "path": "/h"}]}, {}, "'early'"),
        ({"hooks": [{"hookName": "prestart", "path": "h"}]}, {}, "hooks[0].path"),
        ({"deviceNodes": [{"path": "/d", "permissions": "x"}]}, {}, "permissions"),
    ],
)
def test_a_bad_file_is_reported_and_the_others_are_loaded(tmp_path, edits, more, fault):
    path = tmp_path / "bad.json"
    write(path, {"a": edits})
    path.write_text(json.dumps(json.loads(path.read_text()) | more))
    write(tmp_path / "good.json", kind="w.com/c")
    catalogue = read_catalog([str(tmp_path)])
    assert list(catalogue.devices) == ["w.com/c=a"]
    assert catalogue.errors[0].startswith(f"{path}: ")
    assert fault in catalogue.errors[0]


@pytest.mark.parametrize("text", ["", "{", "[]", "1: 2", "\0", "a: &a [*a]"])
@pytest.mark.parametrize("name", ["a.json", "a.yaml"])
def test_a_file_that_is_no_specification_is_reported(tmp_path, name, text):
    (tmp_path / name).write_text(text)
    assert len(read_catalog([str(tmp_path)]).errors) == 1


def test_the_later_directory_wins_and_a_device_in_two_files_of_a_directory_is_gone(tmp_path):
    write(tmp_path / "weak/1.json", {"a": ENV, "b": ENV})
    write(tmp_path / "weak/2.yaml", {"b": ENV})
    write(tmp_path / "weak/3.yml", {"c": ENV})
    write(tmp_path / "strong/1.json", {"a": {"env": ["A=2"]}, "b": ENV})
    catalogue = read_catalog([str(tmp_path / name) for name in ("weak", "missing", "strong")])
    assert list(catalogue.devices) == ["v.com/c=a"]
    assert catalogue.devices["v.com/c=a"][1].container_edits.env == ["A=2"]
    assert "v.com/c=b is defined in both" in catalogue.errors[0]


def test_edits_are_applied_in_order_and_those_of_the_file_once(tmp_path, edit):
    hook = {"path": "/h", "args": ["h"], "timeout": 3}
    mounts = [{"hostPath": "/s", "containerPath": place} for place in ("/a/b", "/a", "/own")]
    first = {"env": ["A=2"], "mounts": mounts, "additionalGids": [0, 44], **NETWORK}
    second = {"intelRdt": {"closID": "x"}, "additionalGids": [44]}
    common = {"env": ["A=1", "C=1"], "hooks": [{"hookName": "createContainer", **hook}]}
    write(tmp_path / "v.json", {"a": first, "b": second}, containerEdits=common)
    spec = edit(cdi("a", "b"), cdi("a"), features={"netDevices": {}}, taken={"/own"})
    assert spec["process"]["env"] == ["A=2", "B=0", "C=1"]
    assert spec["hooks"] == {"createContainer": [hook]}
    assert [mount["destination"] for mount in spec["mounts"] if mount["source"] == "/s"] == [
        "/a",
        "/a/b",
    ]
    assert spec["process"]["user"]["additionalGids"] == [44]
    assert spec["linux"]["intelRdt"] == {"closID": "x"}
    assert spec["linux"]["netDevices"] == {"vf0": {"name": "net1"}}
    with pytest.raises(Unsupported, match="can't move the network interface"):
        edit(cdi("a"))


def test_nodes_are_completed_from_the_host_and_bound_in_a_user_namespace(tmp_path, edit):
    nodes = [
        {"path": "/dev/a", "hostPath": "/dev/zero", "permissions": "r"},
        {"path": "/dev/b", "type": "b", "major": 7, "fileMode": 0o600, "permissions": "none"},
    ]
    write(tmp_path / "v.json", {"a": {"deviceNodes": nodes}, "b": {"deviceNodes": [{"path": "/"}]}})
    linux = edit(cdi("a"))["linux"]
    assert [tuple(device.values()) for device in linux["devices"]] == [
        ("/dev/a", "c", 1, 5, 0o666, 5, 6),
        ("/dev/b", "b", 7, 0, 0o600, 5, 6),
    ]
    assert tuple(linux["resources"]["devices"][-1].values()) == (True, "c", 1, 5, "r")
    mounts = edit(cdi("a"), linux={"uidMappings": []})["mounts"]
    assert ("/dev/zero", "/dev/a") in [(mount["source"], mount["destination"]) for mount in mounts]
    with pytest.raises(Internal, match="/: not such a device node"):
        edit(cdi("b"))


@pytest.mark.parametrize(
    ("asked", "given"),
    [
        ({"Count": -1}, ["nvidia_all"]),
        ({"Count": 2}, ["nvidia_0", "nvidia_1"]),
        ({"DeviceIDs": ["1", "amd.com/gpu=0"]}, ["nvidia_1", "amd_0"]),
        ({"Driver": "amd", "Count": -1}, ["amd_0", "amd_1"]),
    ],
)
def test_gpus_are_those_of_the_vendor_with_a_file(tmp_path, edit, asked, given):
    for vendor, names in (("nvidia", ("0", "1", "all")), ("amd", "01")):
        devices = {name: {"env": [f"{vendor}_{name}=1"]} for name in names}
        write(tmp_path / f"{vendor}.json", devices, kind=f"{vendor}.com/gpu")
    assert edit(DeviceRequest(**asked))["process"]["env"][2:] == [
        f"{request}=1" for request in given
    ]


def test_unknown_devices_are_all_named(tmp_path, edit):
    write(tmp_path / "v.json")
    with pytest.raises(Internal, match=r"unresolvable CDI devices v.com/c=x, v.com/c=y"):
        edit(cdi("x", "a", "y"))
    with pytest.raises(Internal, match=r'driver "" with capabilities: \[\[gpu\]\]'):
        edit(DeviceRequest(Count=-1, Capabilities=[["gpu"]]))


def test_a_time_namespace_needs_a_runtime_that_lists_it(edit):
    time = {"type": "time"}
    features = {"namespaces": ["pid", "time"]}
    assert time in edit(features=features)["linux"]["namespaces"]
    assert time not in edit()["linux"]["namespaces"]
    assert time not in edit(features=features, time_namespaces=False)["linux"]["namespaces"]
    assert time not in edit(features=features, linux={"uidMappings": []})["linux"]["namespaces"]
    joining = {"namespaces": [{"type": "pid", "path": "/proc/7/ns/pid"}]}
    assert time not in edit(features=features, linux=joining)["linux"]["namespaces"]
