"""`sampan buildx history` and `imagetools`, and that Docker's own buildx tells the same."""

import json
import re
import tarfile

import pytest

DOCKERFILE = "FROM busybox\nARG COLOUR=red\nRUN echo told $COLOUR\n"


@pytest.fixture
def sampan(engine, context, monkeypatch, tmp_path):
    monkeypatch.chdir(context)
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path / "config"))
    return engine.sampan


def test_a_build_is_recorded_in_the_history(sampan, context, tmp_path):
    (context / "Dockerfile").write_text(DOCKERFILE)
    sampan("buildx", "build", "--no-cache", "--build-arg", "COLOUR=blue", "--provenance=1", ".")
    (context / "Dockerfile").write_text("FROM busybox\nRUN echo before; exit 3\n")
    assert sampan("buildx", "build", ".", check=False).returncode == 1
    listed = sampan("buildx", "history", "ls").stdout
    assert re.findall(r" context +(\w+)", listed)[:2] == ["Error", "Completed"]
    failed = sampan("buildx", "history", "inspect").stdout
    assert "exit code: 3" in failed
    assert ">>> RUN echo before; exit 3" in failed

    record = json.loads(sampan("buildx", "history", "inspect", "^1", "--format", "json").stdout)
    assert record["BuildArgs"] == [{"Name": "COLOUR", "Value": "blue"}]
    assert record["Materials"][0]["URI"].startswith("pkg:docker/busybox")
    assert "told blue" in sampan("buildx", "history", "logs", record["Ref"]).stderr
    told = sampan("buildx", "history", "inspect", "attachment", "^1", "--type", "provenance")
    assert json.loads(told.stdout)["buildDefinition"]

    packed = tmp_path / "x.dockerbuild"
    sampan("buildx", "history", "export", "-o", packed, "^1")
    with tarfile.open(packed, "r:gz") as archive:
        assert {"index.json", "oci-layout"} < set(archive.getnames())

    sampan("buildx", "history", "rm", record["Ref"])
    assert record["Ref"] not in sampan("buildx", "history", "ls").stdout
    assert sampan("buildx", "history", "rm", record["Ref"], check=False).returncode == 1


def test_registry_images_are_merged_into_one_index(sampan, context, registry):
    (context / "Dockerfile").write_text("FROM scratch\nCOPY Dockerfile /\nARG TARGETARCH\n")
    home = f"{registry}/app"
    for name in ("amd64", "arm64"):
        sampan("build", "--platform", f"linux/{name}", "-t", f"{home}:{name}", "--push", ".")
    tools = ("buildx", "imagetools")
    sampan(*tools, "create", "-t", f"{registry}/other:1", f"{home}:amd64", f"{home}:arm64")
    shown = sampan(*tools, "inspect", f"{registry}/other:1").stdout
    assert re.findall(r"Platform: +(\S+)", shown) == ["linux/amd64", "linux/arm64"]
    text = '{{json (index .Image "linux/arm64").Architecture}} {{.Manifest.MediaType}}'
    told = sampan(*tools, "inspect", f"{registry}/other:1", "--format", text).stdout
    assert told.startswith('"arm64" application/vnd.')
    sampan("pull", "--platform", "linux/arm64", f"{registry}/other:1")
