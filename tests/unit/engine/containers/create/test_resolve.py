import pytest

from sampan.engine.containers.create import resolve
from sampan.engine.containers.create.resolve import Defaults, apply_host_defaults, merge_config
from sampan.errors import InvalidArgument
from sampan.oci.image_config import HealthSpec, ImageRunConfig
from sampan.wire.containers import CreateRequest, HealthConfig, HostSettings, LogSettings

IMAGE = ImageRunConfig(
    User="app",
    Env=["A=image", "B=image"],
    Entrypoint=["/entry"],
    Cmd=["serve"],
    Labels={"a": "image", "b": "image"},
    ExposedPorts={"80/tcp": {}},
    Volumes={"/data": {}},
    WorkingDir="/srv",
    StopSignal="SIGQUIT",
    Healthcheck=HealthSpec(Test=["CMD", "probe"], Interval=5),
)


def merged(**asked):
    return merge_config(CreateRequest(**asked), IMAGE, hostname="host")


@pytest.mark.parametrize(
    ("text", "path"), [("/tmp/", "/tmp"), ("//a/./b", "/a/b"), ("/", "/"), ("", "")]
)
def test_a_working_directory_is_normalized(text, path):
    assert resolve.clean_path(text) == path


def test_unset_fields_come_from_the_image():
    config = merged()
    assert (config.User, config.WorkingDir, config.StopSignal) == ("app", "/srv", "SIGQUIT")
    assert resolve.build_argv(config) == ("/entry", "serve")
    assert config.Env == ["A=image", "B=image"]
    assert config.Hostname == "host"
    assert config.Healthcheck == HealthConfig(Test=["CMD", "probe"], Interval=5)


def test_explicit_environment_variables_and_labels_win_key_by_key():
    config = merged(Env=["B=own", "C=own"], Labels={"b": "own"})
    assert config.Env == ["B=own", "C=own", "A=image"]
    assert config.Labels == {"a": "image", "b": "own"}


def test_ports_and_volumes_are_merged():
    config = merged(ExposedPorts={"90/udp": {}}, Volumes={"/own": {}})
    assert set(config.ExposedPorts) == {"80/tcp", "90/udp"}
    assert set(config.Volumes) == {"/data", "/own"}


@pytest.mark.parametrize(
    ("asked", "argv"),
    [
        ({"Cmd": ["x"]}, ("/entry", "x")),
        ({"Entrypoint": ["/own"]}, ("/own",)),
        ({"Entrypoint": ["/own"], "Cmd": ["x"]}, ("/own", "x")),
        ({"Entrypoint": [""], "Cmd": ["x"]}, ("x",)),
        ({"Entrypoint": [], "Cmd": ["x"]}, ("x",)),
    ],
)
def test_entrypoint_and_command_resolve_as_in_docker(asked, argv):
    assert resolve.build_argv(merged(**asked)) == argv


def test_a_missing_command_is_refused():
    with pytest.raises(InvalidArgument, match="no command specified"):
        merge_config(CreateRequest(), ImageRunConfig(), hostname="h")
    with pytest.raises(InvalidArgument, match="no command specified"):
        merge_config(CreateRequest(Entrypoint=[""]), ImageRunConfig(), hostname="h")


def test_a_health_check_inherits_field_by_field():
    config = merged(Healthcheck=HealthConfig(Retries=7))
    assert config.Healthcheck == HealthConfig(Test=["CMD", "probe"], Interval=5, Retries=7)


def test_host_settings_are_completed():
    defaults = Defaults(
        runtime="crun", masked_paths=("/proc/kcore",), log_options={"max-file": "2"}
    )
    host = apply_host_defaults(
        HostSettings(Memory=100, PidsLimit=-1, NetworkMode="default"), defaults
    )
    assert (host.NetworkMode, host.IpcMode, host.Runtime) == ("bridge", "private", "crun")
    assert (host.MemorySwap, host.PidsLimit, host.ShmSize) == (200, None, 64 << 20)
    assert host.LogConfig == LogSettings(Type="json-file", Config={"max-file": "2"})
    assert host.RestartPolicy.Name == "no"
    assert host.MaskedPaths == ["/proc/kcore"]


def test_privileged_containers_have_a_default_of_their_own():
    """With control groups version 1 they see the host's whatever the daemon's default is."""
    defaults = Defaults(cgroupns_mode="private", privileged_cgroupns_mode="host")
    assert apply_host_defaults(HostSettings(), defaults).CgroupnsMode == "private"
    assert apply_host_defaults(HostSettings(Privileged=True), defaults).CgroupnsMode == "host"
    asked = HostSettings(Privileged=True, CgroupnsMode="private")
    assert apply_host_defaults(asked, defaults).CgroupnsMode == "private"


def test_unconfined_containers_have_no_masks():
    defaults = Defaults(masked_paths=("/proc/kcore",))
    for host in (
        HostSettings(Privileged=True),
        HostSettings(SecurityOpt=["systempaths=unconfined"]),
    ):
        assert apply_host_defaults(host, defaults).MaskedPaths is None


def test_a_top_level_runtime_applies_unless_host_config_sets_one():
    assert resolve.read_host_settings(CreateRequest(Runtime="runc")).Runtime == "runc"
    both = CreateRequest(Runtime="runc", HostConfig=HostSettings(Runtime="crun"))
    assert resolve.read_host_settings(both).Runtime == "crun"
