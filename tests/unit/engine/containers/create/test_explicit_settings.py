import itertools

import msgspec

from sampan.engine.containers.create.explicit_settings import (
    extract_explicit_settings,
    subtract_image,
)
from sampan.engine.containers.create.resolve import build_argv, merge_config
from sampan.oci.image_config import HealthSpec, ImageRunConfig
from sampan.wire.containers import ContainerConfig, CreateRequest, HealthConfig

IMAGE = ImageRunConfig(
    User="app",
    Env=["PATH=/bin", "VERSION=1"],
    Cmd=["run-1"],
    WorkingDir="/app-1",
    ExposedPorts={"80/tcp": {}},
    Volumes={"/data": {}},
    Labels={"org.sampan.trash": "false"},
    StopSignal="SIGINT",
    Healthcheck=HealthSpec(Test=["CMD", "check-1"], Retries=2),
)


def merge(own, image=IMAGE):
    return merge_config(CreateRequest(**msgspec.structs.asdict(own)), image, hostname="")


def test_image_defaults_are_removed_from_a_config_copied_from_inspect():
    own = ContainerConfig(Env=["A=1"], Labels={"a": "b"}, Healthcheck=HealthConfig(Retries=9))
    assert extract_explicit_settings(merge(own), IMAGE) == own


def test_image_settings_that_a_client_repeats_count_as_explicit():
    own = ContainerConfig(Env=["VERSION=1"], Cmd=["run-1"], Labels={"org.sampan.trash": "false"})
    assert extract_explicit_settings(own, IMAGE) == own


def test_the_same_command_runs_after_image_defaults_are_removed():
    words = (None, [], [""], ["a"], ["b"])
    for entrypoint, command, *inherited in itertools.product(words, words, words[::3], words[::4]):
        image = ImageRunConfig(Entrypoint=inherited[0], Cmd=inherited[1] or ["c"])
        if entrypoint != [""] or command:
            merged = merge(ContainerConfig(Entrypoint=entrypoint, Cmd=command), image)
            assert build_argv(merge(subtract_image(merged, image), image)) == build_argv(merged)
            partial = ContainerConfig(Hostname="0123456789ab", Entrypoint=entrypoint, Cmd=command)
            assert build_argv(
                merge(extract_explicit_settings(partial, image), image)
            ) == build_argv(merged)
