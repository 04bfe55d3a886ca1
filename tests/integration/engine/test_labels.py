"""Only a creator's labels steer the engine, and mistakes in them are named."""

import pytest

from integration.harness import BUSYBOX

HOSTILE = f"""FROM {BUSYBOX}
LABEL org.sampan.trash=false org.sampan.update=digest com.docker.swarm.task.id=t
LABEL com.docker.compose.project=shop com.docker.compose.service=db
"""
COMPOSE = f"""name: slips
x-sampan: {{updates: rolling}}
services:
  web:
    image: {BUSYBOX}
    labels: [org.sampan.updte=patch]
    x-sampan: {{Update: {{Drain: 2 seconds, share_volumes: "yes"}}}}
    volumes: [data:/data]
    network_mode: none
volumes:
  data: {{labels: {{org.sampan.backup: flase}}}}
"""


@pytest.fixture
def stranger(engine, cleaned, tmp_path):
    (tmp_path / "Dockerfile").write_text(HOSTILE)
    engine.docker("build", "-t", "stranger", tmp_path)
    yield "stranger"
    engine.remove_containers()
    engine.docker("rmi", "stranger")


def test_image_labels_have_no_effect_even_after_a_recreate_by_a_management_ui(engine, stranger):
    said = engine.docker("create", "--name", "first", stranger).stderr
    assert "label org.sampan.trash of the image has no effect" in said
    container = engine.inspect("first")
    copy = {**container["Config"], "HostConfig": container["HostConfig"]}
    engine.call("POST", "/containers/create?name=second", copy)
    assert engine.inspect("second")["Config"]["Labels"] == container["Config"]["Labels"]
    assert engine.call("GET", "/sampan/updates") == []
    engine.sampan("compose", "-p", "shop", "down")
    engine.docker("create", "--name", "third", "-l", "org.sampan.Trash=No", stranger)
    engine.docker("rm", "first", "second", "third")
    listed = engine.sampan("trash", "ls", "--format", "{{.Name}}").stdout.split()
    assert [name in listed for name in ("first", "second", "third")] == [True, True, False]


def test_invalid_labels_are_reported_once_at_creation(engine, cleaned, tmp_path):
    said = engine.docker("create", "-l", "org.sampan.update=pach", BUSYBOX).stderr
    assert "WARNING: label org.sampan.update=pach is invalid: did you mean patch?" in said
    said = engine.sampan("volume", "create", "--label", "org.sampan.bakup=false", "slip").stderr
    assert "did you mean org.sampan.backup?" in said
    (tmp_path / "compose.yaml").write_text(COMPOSE)
    said = engine.sampan("compose", "-f", tmp_path / "compose.yaml", "up", "-d").stderr
    for word in ("update", "org.sampan.update", "false"):
        assert said.count(f"did you mean {word}?") == 1
    labels = engine.inspect("slips-web-1")["Config"]["Labels"]
    assert labels["org.sampan.update.drain"] == "2s"
    assert labels["org.sampan.update.share-volumes"] == "true"
