"""What CI files ask of a build's outputs, with Docker's own buildx and with ours."""

import json
import re
import tarfile
from uuid import uuid4

import pytest

from integration.hub.hubs import running_hub

DOCKERFILE = "FROM scratch\nARG TARGETARCH\nCOPY $TARGETARCH common* /\n"
PLATFORMS = "linux/amd64,linux/arm64"


@pytest.fixture(scope="module", params=["registry", "hub"])
def server(request, registry, tmp_path_factory):
    if request.param == "registry":
        yield registry
        return
    with running_hub(tmp_path_factory.mktemp("hub")) as hub:
        yield hub.address


@pytest.fixture
def home(server):
    """Where images are pushed to."""
    return f"{server}/captain/app-{uuid4().hex[:8]}"


@pytest.fixture(params=["docker", "sampan"])
def buildx(request, engine, put, monkeypatch, tmp_path):
    """buildx(*args) -> what it printed."""
    context = put(DOCKERFILE, {"amd64": "for amd64\n", "arm64": "for arm64\n"})
    if request.param == "docker":
        docker = request.getfixturevalue("docker")
        docker("buildx", "create", "--name", "it", "--use", "--driver", "remote", engine.host)
        return lambda *args: docker("buildx", *args)
    monkeypatch.chdir(context)
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path / "config"))
    return lambda *args: engine.sampan("buildx", *args).stdout


def test_separately_built_platforms_are_merged_by_digest(buildx, engine, home, context):
    """As a matrix of CI jobs does it: no tag before all of them are there."""
    pushed = []
    for name in ("amd64", "arm64"):
        output = f'type=image,"name={home}",push-by-digest=true,name-canonical=true,push=true'
        told = context.parent / f"{name}.json"
        platform = f"linux/{name}"
        buildx("build", "--platform", platform, "-o", output, "--metadata-file", told, ".")
        answer = json.loads(told.read_text())
        assert answer["containerimage.descriptor"]["digest"] == answer["containerimage.digest"]
        pushed.append(f"{home}@{answer['containerimage.digest']}")
        assert engine.docker("image", "inspect", "-f", "{{.RepoTags}}", pushed[-1]).stdout == "[]\n"
    buildx("imagetools", "create", "-t", f"{home}:latest", *pushed)
    shown = buildx("imagetools", "inspect", f"{home}:latest")
    assert re.findall(r"Platform: +(\S+)", shown) == PLATFORMS.split(",")


def test_a_push_only_build_leaves_no_local_tag(buildx, engine, home):
    buildx("build", "-o", f"type=image,name={home}:2,push=true,store=false", ".")
    assert home not in engine.docker("images", "-a", "--digests").stdout
    assert "MediaType" in buildx("imagetools", "inspect", f"{home}:2")


def test_an_image_as_a_directory(buildx, context):
    output = "type=oci,tar=false,dest=layout,name=captain/app:3,annotation-index-descriptor.a=b"
    buildx("build", "--platform", PLATFORMS, "-o", output, ".")
    layout = context / "layout"
    [top] = json.loads((layout / "index.json").read_text())["manifests"]
    assert top["annotations"]["org.opencontainers.image.ref.name"] == "3"
    assert top["annotations"]["a"] == "b"
    assert (layout / "oci-layout").exists()
    index = json.loads((layout / "blobs/sha256" / top["digest"][7:]).read_text())
    for entry in index["manifests"]:
        manifest = json.loads((layout / "blobs/sha256" / entry["digest"][7:]).read_text())
        for blob in (manifest["config"], *manifest["layers"]):
            blob_path = layout / "blobs/sha256" / blob["digest"][7:]
            assert blob_path.stat().st_size == blob["size"]


def test_files_of_several_platforms(buildx, context):
    both = ("build", "--platform", PLATFORMS)
    buildx(*both, "-o", "type=tar,dest=all.tar", ".")
    with tarfile.open(context / "all.tar") as archive:
        assert archive.extractfile("linux_arm64/arm64").read() == b"for arm64\n"
        assert "linux_amd64/amd64" in archive.getnames()
    buildx(*both, "-o", "type=local,dest=one,platform-split=false", ".")
    assert {path.name for path in (context / "one").iterdir()} == {"amd64", "arm64"}
    buildx("build", "-o", "type=local,dest=own,platform-split=true", "--provenance=mode=max", ".")
    told = json.loads((context / "own/linux_amd64/provenance.json").read_text())
    assert [subject["name"] for subject in told["subject"]] == ["amd64"]
