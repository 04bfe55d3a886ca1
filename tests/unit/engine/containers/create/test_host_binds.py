"""Binds of an engine's own socket and data."""

import os
import subprocess

import pytest
from msgspec.structs import replace

from sampan.engine.containers.create import host_binds
from sampan.engine.containers.create.host_binds import HostBinds
from sampan.engine.containers.create.mounts import NoBindSource, parse_bind
from sampan.engine.containers.views.parts import make_mount_view
from sampan.errors import InvalidArgument


@pytest.fixture
def binds(tmp_path):
    for name in ("data", "exec"):
        (tmp_path / name).mkdir()
    return HostBinds(
        data_root=tmp_path / "data", exec_root=tmp_path / "exec", socket=tmp_path / "own.sock"
    )


def test_a_bind_of_the_docker_socket_maps_to_this_engine(binds, tmp_path, monkeypatch):
    missing = str(tmp_path / "docker.sock")
    monkeypatch.setattr(host_binds, "DOCKER_SOCKETS", {missing})
    asked = parse_bind(f"{missing}:/var/run/docker.sock:ro")
    point, warning = binds.resolve(asked)
    assert (point.source, point.rw, point.create_source) == (str(binds.socket), False, False)
    assert str(binds.socket) in warning
    assert make_mount_view(point).Source == missing
    with pytest.raises(NoBindSource):
        replace(binds, socket=None).resolve(asked)
    (tmp_path / "docker.sock").touch()
    assert binds.resolve(asked) == (replace(asked, propagation="rprivate"), "")


def test_binds_of_docker_log_and_volume_directories_map_to_this_engine(
    binds, tmp_path, monkeypatch
):
    monkeypatch.setattr(host_binds, "DOCKER_DATA", tmp_path / "docker")
    (tmp_path / "data/containers").mkdir()

    def settled(path):
        return binds.resolve(parse_bind(f"{tmp_path}/docker/{path}:/x"))

    point, warning = settled("containers")
    assert (point.source, point.create_source) == (f"{tmp_path}/data/containers", False)
    assert warning
    for other in ("volumes/nosuch/_data", "mine", ""):
        point, warning = settled(other)
        assert (point.create_source, warning) == (True, "")
        assert point.source.startswith(f"{tmp_path}/docker")


@pytest.mark.skipif(os.geteuid() != 0, reason="mounts need root")
def test_engine_unmounts_propagate_to_containers_that_bind_its_directories(
    binds, tmp_path, mount_tmpfs
):
    mount_tmpfs(tmp_path)
    (tmp_path / "data").mkdir()
    (tmp_path / "other").mkdir()
    subprocess.run(["mount", "--make-shared", tmp_path], check=True)

    def settled(text):
        return binds.resolve(parse_bind(text))[0].propagation

    assert settled(f"{tmp_path}:/host") == "rslave"
    assert settled(f"{tmp_path}/data/volumes:/v") == "rslave"
    assert settled(f"{tmp_path}/other:/o") == "rprivate"
    assert settled(f"{tmp_path}/other:/o:private") == "private"
    assert settled(f"{tmp_path}:/host:rshared") == "rshared"
    with pytest.raises(InvalidArgument, match="within the daemon root"):
        settled(f"{tmp_path}:/host:private")
    subprocess.run(["mount", "--make-private", tmp_path], check=True)
    assert settled(f"{tmp_path}:/host") == "rprivate"  # nothing else is possible there
