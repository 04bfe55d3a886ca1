"""The registry driven by skopeo, and by the docker CLI through an engine of ours."""

import hashlib
import json

from integration.hub.hubs import Hub
from integration.hub.layouts import make_layout, make_tar


def test_skopeo_pushes_inspects_copies_and_deletes(hub, tmp_path):
    layout = tmp_path / "layout"
    make_layout(layout, make_tar("a", b"a" * 3_000_000), make_tar("b", b"b"))
    image = f"docker://{hub.address}/team/app"
    hub.skopeo("copy", "--dest-tls-verify=false", f"oci:{layout}:1", f"{image}:v1")
    seen = json.loads(hub.skopeo("inspect", "--tls-verify=false", f"{image}:v1"))
    assert (seen["Architecture"], seen["RepoTags"], len(seen["Layers"])) == ("amd64", ["v1"], 2)
    between = ("copy", "--src-tls-verify=false", "--dest-tls-verify=false")
    other = f"docker://{hub.address}/team/other:v2"
    hub.skopeo(*between, f"{image}:v1", other)
    hub.skopeo(*between, "--format", "v2s2", f"{image}:v1", f"{image}:docker")
    hub.skopeo("copy", "--src-tls-verify=false", other, f"dir:{tmp_path / 'out'}")
    pulled = json.loads((tmp_path / "out" / "manifest.json").read_text())
    for layer in pulled["layers"]:
        name = layer["digest"].partition(":")[2]
        content = (tmp_path / "out" / name).read_bytes()
        assert hashlib.sha256(content).hexdigest() == name
    hub.skopeo("delete", "--tls-verify=false", f"{image}:docker")
    listed = json.loads(hub.skopeo("list-tags", "--tls-verify=false", image))
    assert listed["Tags"] == ["v1"]


def test_skopeo_pulls_through_a_second_hub(hub, tmp_path):
    layout = tmp_path / "layout"
    make_layout(layout, make_tar("a", b"a"))
    image = f"docker://{hub.address}/team/app:v1"
    hub.skopeo("copy", "--dest-tls-verify=false", f"oci:{layout}:1", image)
    (tmp_path / "near").mkdir()
    near = Hub(tmp_path / "near", "--mirror", f"far=http://{hub.address}", "--mirror-age", "0s")
    try:
        near.start()
        mirrored = f"docker://{near.address}/mirror/far/team/app:v1"
        seen = json.loads(near.skopeo("inspect", "--tls-verify=false", mirrored))
        near.skopeo("copy", "--src-tls-verify=false", mirrored, f"dir:{tmp_path / 'first'}")
        hub.stop()
        near.skopeo("copy", "--src-tls-verify=false", mirrored, f"dir:{tmp_path / 'second'}")
    finally:
        near.stop()
    assert seen["RepoTags"] == ["v1"]


def test_gc_command_beside_the_running_hub(hub, tmp_path):
    layout = tmp_path / "layout"
    make_layout(layout, make_tar("a", b"a"))
    image = f"docker://{hub.address}/team/app:v1"
    hub.skopeo("copy", "--dest-tls-verify=false", f"oci:{layout}:1", image)
    said = hub.sampan("gc", "--dry-run")
    assert said.stdout.startswith("would remove: 0 blobs"), said
    said = hub.sampan("gc")
    assert said.stdout.startswith("removed: 0 blobs"), said
    hub.skopeo("copy", "--src-tls-verify=false", image, f"dir:{tmp_path / 'out'}")


def test_second_hub_on_the_root_is_refused(hub):
    again = hub.sampan("--listen", "127.0.0.1:0")
    assert again.returncode == 1
    assert "another hub is running" in again.stderr


def test_bad_command_lines(hub):
    assert hub.sampan("--nonsense").returncode == 125
    assert hub.sampan("gc", "--lease", "1s").returncode == 125
    said = hub.sampan("gc", "--help").stdout.lower()
    assert said.split()[:4] == ["usage:", "sampan", "hub", "gc"]


def test_docker_through_our_engine(engine, hub):
    image = f"{hub.address}/team/busybox:v1"
    engine.docker("tag", "busybox", image)
    pushed = engine.docker("push", image).stdout
    assert "digest: sha256:" in pushed
    again = engine.docker("push", image).stdout
    assert "Layer already exists" in again
    mounted = f"{hub.address}/team/copy:v1"
    engine.docker("tag", image, mounted)
    assert "Mounted from team/busybox" in engine.docker("push", mounted).stdout
    engine.docker("rmi", image, mounted)
    assert "Downloaded newer image" in engine.docker("pull", image).stdout
    said = engine.docker("run", "--rm", image, "echo", "from the hub").stdout
    assert said == "from the hub\n"
    engine.docker("rmi", image)
