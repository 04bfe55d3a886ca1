"""Names of two instances never meet."""

from pathlib import Path

from sampan.daemon.configuration.config import DaemonConfig
from sampan.daemon.instance import derive_instance


def test_default_instance_has_plain_names():
    instance = derive_instance(DaemonConfig())
    assert (instance.bridge, instance.table) == ("sampan0", "sampan")
    assert instance.cgroup_parent == "/sampan"


def test_other_instances_differ_from_the_default_and_from_each_other(tmp_path):
    instances = [
        derive_instance(DaemonConfig(data_root=path)) for path in (tmp_path / "a", tmp_path / "b")
    ]
    instances.append(derive_instance(DaemonConfig()))
    for name in ("bridge", "table", "veth_prefix", "cgroup_parent", "lock", "database"):
        assert len({getattr(instance, name) for instance in instances}) == 3, name


def test_a_directory_with_dockers_data_is_left_to_docker(tmp_path):
    (tmp_path / "image" / "overlay2").mkdir(parents=True)
    assert derive_instance(DaemonConfig(data_root=tmp_path)).data_root == tmp_path / "sampan"


def test_data_that_an_earlier_version_put_beside_dockers_is_found(tmp_path):
    (tmp_path / "image" / "overlay2").mkdir(parents=True)
    (tmp_path / "sampan.db").touch()
    assert derive_instance(DaemonConfig(data_root=tmp_path)).data_root == tmp_path


def test_names_fit_the_kernels_limits(tmp_path):
    instance = derive_instance(DaemonConfig(data_root=tmp_path))
    assert len(instance.bridge) <= 15
    assert len(instance.veth_prefix) <= 8


def test_same_data_root_by_another_path_is_the_same_instance(tmp_path):
    (tmp_path / "real").mkdir()
    (tmp_path / "link").symlink_to("real")
    first = derive_instance(DaemonConfig(data_root=tmp_path / "real"))
    other = derive_instance(DaemonConfig(data_root=tmp_path / "link"))
    assert first == other


def test_bridge_can_be_named_or_switched_off(tmp_path):
    assert derive_instance(DaemonConfig(data_root=tmp_path, bridge="br9")).bridge == "br9"
    assert derive_instance(DaemonConfig(data_root=tmp_path, bridge="none")).bridge == ""


def test_roots_are_absolute():
    assert derive_instance(DaemonConfig(exec_root=Path("x"))).exec_root.is_absolute()
