import pytest

from sampan.engine.containers.create import mounts
from sampan.engine.containers.create.mounts import parse_bind, plan_mount
from sampan.engine.containers.record import MountPoint
from sampan.errors import InvalidArgument
from sampan.wire.codec import convert
from sampan.wire.containers import ContainerConfig, HostSettings, Mount, MountTmpfsOptions


def test_binds_and_named_and_anonymous_volumes():
    bind = parse_bind("/srv/a/../b:/m:ro")
    assert (bind.type, bind.source, bind.rw, bind.mode) == ("bind", "/srv/b", False, "ro")
    assert (bind.propagation, bind.create_source) == ("", True)
    named = parse_bind("data:/d")
    assert (named.type, named.name, named.mode, named.is_anonymous) == (
        "volume",
        "data",
        "z",
        False,
    )
    assert named.copy_up
    anonymous = parse_bind("/only")
    assert (anonymous.type, anonymous.name, anonymous.is_anonymous) == ("volume", "", True)
    assert not parse_bind("data:/d:nocopy").copy_up
    assert parse_bind("/a:/b:ro,rslave").propagation == "rslave"


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("a:b", "invalid volume specification: 'a:b': .*'b' mount path must be absolute"),
        ("/a:/b:zz", "invalid mode: zz"),
        ("/a:/b:ro,rw", "invalid mode: ro,rw"),
        ("/a:/b:ro:x", "invalid volume specification: '/a:/b:ro:x'"),
        ("/a:/", "destination can't be '/'"),
        ("x:/b:z,ro,rslave", "field BindOptions must not be specified"),
        ("/tmp:/x:nocopy", "field VolumeOptions must not be specified"),
        ("", "invalid volume specification: ''"),
        (":/x", "invalid volume specification: ':/x'"),
    ],
)
def test_bad_binds_are_refused_with_dockerd_messages(text, message):
    with pytest.raises(InvalidArgument, match=message):
        parse_bind(text)


FORCED = {"ReadOnlyForceRecursive": True}


def mount(kind, **members):
    usual = {"Type": kind, "Source": "/t", "Target": "/a", "ReadOnly": True}
    return convert(usual | members, Mount)


@pytest.mark.parametrize(
    ("bad", "message"),
    [
        (mount("zz"), 'type "zz": mount type unknown'),
        (mount("bind", Source=""), "field Source must not be empty"),
        (mount("bind", Source="rel"), "'rel' mount path must be absolute"),
        (mount("bind", Target="a"), "'a' mount path must be absolute"),
        (mount("bind", Target=""), "field Target must not be empty"),
        (mount("bind", Target="/"), "destination can't be '/'"),
        (mount("bind", VolumeOptions={}), "field VolumeOptions must not be specified"),
        (mount("bind", BindOptions={"Propagation": "zz"}), "invalid propagation mode: zz"),
        (mount("bind", BindOptions=FORCED, ReadOnly=False), "needs a read-only mount"),
        (mount("bind", BindOptions=FORCED | {"ReadOnlyNonRecursive": True}), "the other modes"),
        (mount("bind", BindOptions=FORCED | {"Propagation": "rslave"}), "private propagation"),
        (mount("volume", BindOptions={}), "field BindOptions must not be specified"),
        (mount("volume", VolumeOptions={"Subpath": "../x"}), "subpath must be a relative path"),
        (mount("tmpfs"), "field Source must not be specified"),
        (mount("image", Source=""), "field Source must not be empty"),
        (mount("image", TmpfsOptions={}), "field TmpfsOptions must not be specified"),
        (mount("image", ImageOptions={"Subpath": "a/../../b"}), "relative path within the volume"),
    ],
)
def test_bad_mounts_are_refused_with_dockerd_messages(bad, message):
    with pytest.raises(InvalidArgument, match=message):
        plan_mount(bad)


def test_a_bind_may_be_recursively_read_only():
    assert plan_mount(mount("bind", BindOptions=FORCED)).point.recursive_read_only


def test_tmpfs_mounts_keep_docker_s_options():
    options = MountTmpfsOptions(SizeBytes=1 << 20, Mode=0o1770)
    point = plan_mount(Mount(Type="tmpfs", Target="/t", TmpfsOptions=options)).point
    assert point.options == ("nosuid", "nodev", "noexec", "mode=1770", "size=1048576")
    assert mounts.parse_tmpfs_options("size=2m") == ("nosuid", "nodev", "noexec", "size=2m")


def test_a_tmpfs_default_is_dropped_when_its_opposite_is_requested():
    assert mounts.parse_tmpfs_options("size=2m,exec") == ("nosuid", "nodev", "size=2m", "exec")
    options = MountTmpfsOptions(Options=[["exec"]])
    point = plan_mount(Mount(Type="tmpfs", Target="/t", TmpfsOptions=options)).point
    assert point.options == ("nosuid", "nodev", "exec")


def plan(volumes_from=(), volumes=None, **settings):
    host = HostSettings(VolumesFrom=list(volumes_from), **settings)
    planned = mounts.plan_mounts(ContainerConfig(Volumes=volumes), host, lambda _: DONOR)
    return {mount.point.destination: mount.point for mount in planned}


DONOR = (
    MountPoint("volume", "/shared", name="v1", source="/s/v1", is_anonymous=True),
    MountPoint("bind", "/conf", source="/etc"),
)


def test_later_kinds_win():
    planned = plan(["donor"], Binds=["/x:/conf"], volumes={"/conf": {}, "/extra": {}})
    assert planned["/shared"].name == "v1"
    assert planned["/conf"].source == "/x"
    assert (planned["/extra"].type, planned["/extra"].mode) == ("volume", "")


def test_volumes_from_may_be_read_only():
    planned = plan(["donor:ro"])
    assert not planned["/shared"].rw
    assert not planned["/conf"].rw
    with pytest.raises(InvalidArgument, match="invalid mode: zz"):
        plan(["donor:zz"])
    with pytest.raises(InvalidArgument, match="cannot be an empty string"):
        plan([""])


def test_two_mounts_at_one_destination_conflict():
    with pytest.raises(InvalidArgument, match="Duplicate mount point: /a"):
        plan(Binds=["/x:/a"], Mounts=[Mount(Type="tmpfs", Target="/a")])
    with pytest.raises(InvalidArgument, match="Duplicate mount point: /a"):
        plan(Binds=["/x:/a"], Tmpfs={"/a": ""})
    assert plan(Tmpfs={"/a": ""}, volumes={"/a": {}}) == {}


@pytest.mark.parametrize("path", ["/", "..", "../..", "/x/../.."])
def test_an_image_cannot_declare_its_root_a_volume(path):
    with pytest.raises(InvalidArgument, match="destination can't be '/'"):
        plan(volumes={path: {}})


def test_volumes_of_an_image_are_absolute_and_inside():
    assert list(plan(volumes={"../data": {}, "/a/../b:x": {}})) == ["/data", "/b"]


def test_an_image_is_mounted_read_only_and_keeps_no_volume_in_use():
    point = plan_mount(mount("image", Source="busybox", ImageOptions={"Subpath": "bin"})).point
    assert (point.type, point.name, point.rw, point.subpath) == ("image", "busybox", False, "bin")
