import asyncio
import os
from types import SimpleNamespace

import pytest

from sampan.engine.containers.io.changes import CommitRequest
from sampan.engine.images.commit import ContainerCommit, merge_configs
from sampan.errors import InvalidArgument, NotFound
from sampan.oci.image_config import HealthSpec, ImageRunConfig
from sampan.store.snapshots import SnapshotKey
from sampan.wire.containers import ContainerConfig


@pytest.fixture
def commit(engine):
    committer = ContainerCommit(**engine.stores, tagger=engine.tagger, events=engine.events)

    def run(container, **request):
        committed = asyncio.run(
            committer.commit(container, CommitRequest(container=container.id, **request))
        )
        return engine.images.get(committed)

    return run


@pytest.fixture
def container(engine):
    """A container over a one-layer image, that has made, changed and removed files."""
    base = engine.tag(engine.image(("base", 10), Cmd=["old"]), "base")
    key = SnapshotKey("c" * 64)
    engine.snapshots.prepare(key, base.chain_id)
    upper = engine.snapshots.get_upper_dir(key)
    (upper / "made").write_bytes(b"made")
    (upper / "dev").mkdir()
    (upper / "dev/console").touch()
    os.mknod(upper / "gone", 0o020000, 0)
    return SimpleNamespace(
        id=key,
        image_id=base.id,
        argv=("sh", "-c", "echo"),
        config=ContainerConfig(Cmd=["sh", "-c", "echo"], Env=["OLD=1"], Hostname="h"),
    )


def test_the_writable_layer_becomes_a_layer(engine, commit, container):
    changes = ['CMD ["cat"]', "LABEL k=v"]
    image = commit(container, repo="new", tag="v", comment="msg", author="me", changes=changes)
    assert engine.images.resolve("new:v").id == image.id
    assert (image.spec.comment, image.spec.author) == ("msg", "me")
    config = image.spec.config
    assert (config.Cmd, config.Env, config.Labels) == (["cat"], ["OLD=1"], {"k": "v"})
    assert len(image.spec.rootfs.diff_ids) == 2
    assert image.parent == container.image_id
    last = image.spec.history[-1]
    assert (last.created_by, last.comment) == ("sh -c echo", "msg")
    upper = engine.snapshots.get_upper_dir(image.chain_id)
    assert (upper / "made").read_bytes() == b"made"
    assert (upper / "gone").is_char_device()
    assert not (upper / "dev").exists()
    assert image.size_bytes == 14
    assert [e[0] for e in engine.seen()] == ["create", "tag"]


@pytest.mark.parametrize("request_", [{"repo": "BAD"}, {"changes": ["RUN x"]}])
def test_bad_requests_leave_nothing(engine, commit, container, request_):
    before = len(engine.images.list())
    with pytest.raises(InvalidArgument):
        commit(container, **request_)
    assert len(engine.images.list()) == before


def test_the_image_of_the_container_must_exist_locally(engine, commit, container):
    engine.images.remove(container.image_id)
    with pytest.raises(NotFound, match="No such image"):
        commit(container)


def test_the_request_config_is_merged_with_the_container_config():
    container = ImageRunConfig(
        Cmd=["a"],
        User="u",
        Env=["PATH=/bin", "A=old"],
        Labels={"kept": "1", "b": "old"},
        ExposedPorts={"80/tcp": {}},
        Healthcheck=HealthSpec(Test=["CMD", "x"], Retries=2),
    )
    asked = ImageRunConfig(
        Env=["A=new"],
        Labels={"b": "new"},
        ExposedPorts={"90/tcp": {}},
        Healthcheck=HealthSpec(Retries=5),
    )
    merged = merge_configs(asked, container)
    assert (merged.Cmd, merged.User, merged.Env) == (["a"], "u", ["A=new", "PATH=/bin"])
    assert merged.Labels == {"kept": "1", "b": "new"}
    assert set(merged.ExposedPorts) == {"80/tcp", "90/tcp"}
    assert merged.Healthcheck == HealthSpec(Test=["CMD", "x"], Retries=5)


def test_an_explicit_entrypoint_does_not_inherit_the_command():
    container = ImageRunConfig(Entrypoint=["/bin/sh", "-c"], Cmd=["old"])
    merged = merge_configs(ImageRunConfig(Entrypoint=["new"]), container)
    assert (merged.Entrypoint, merged.Cmd) == (["new"], None)
    merged = merge_configs(ImageRunConfig(Entrypoint=[], Cmd=["run"]), container)
    assert (merged.Entrypoint, merged.Cmd) == ([], ["run"])


def test_the_request_body_is_applied_to_the_image(commit, container):
    image = commit(container, config=ContainerConfig(Env=["OWN=1"]), changes=["LABEL x=y"])
    assert "OWN=1" in image.spec.config.Env
    assert image.spec.config.Cmd == container.config.Cmd
    assert image.spec.config.Labels["x"] == "y"
