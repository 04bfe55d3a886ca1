"""Signatures go along to and from a registry that has no list of referrers."""

import pytest

from sampan.hub.replication import runner
from unit.hub.replication.test_copies import copy
from unit.hub.running import INDEX, MANIFEST, RegistryClient, descriptor
from unit.hub.whole import WholeHub, basic


@pytest.fixture
def hub(tmp_path, monkeypatch):
    monkeypatch.setattr(runner, "POLL_INTERVAL_S", 9999.0)
    with WholeHub(tmp_path, admin="captain") as hub:
        hub.header = basic("captain")
        yield hub


def attach(hub, subject, kind):
    """Push something of its own kind that has `subject`, and return its digest."""
    subject_descriptor = descriptor(hub.get(f"/v2/captain/app/manifests/{subject}").body, MANIFEST)
    return hub.push_image(name="captain/app", subject=subject_descriptor, artifactType=kind)


def read_kinds(server, path):
    answer = server.get(f"/v2/{path}", Accept=INDEX)
    return {manifest["digest"]: manifest["artifactType"] for manifest in answer.json["manifests"]}


def test_referrers_are_copied_in_both_directions(hub, registry):
    image = hub.push_image("v1", name="captain/app")
    there = f"{registry.host}/app"
    sbom = attach(hub, image, "application/spdx+json")
    signature = attach(hub, sbom, "application/vnd.cncf.notary.signature")
    plain = RegistryClient()
    index = f"app/manifests/{image.replace(':', '-')}"
    plain.port = registry.port
    kinds = {sbom: "application/spdx+json"}
    assert copy(hub, "captain/app", there, name="first").state == "done"
    assert read_kinds(plain, index) == kinds
    kinds[attach(hub, image, "application/x-later")] = "application/x-later"
    assert copy(hub, "--tags", "v*", "captain/app", there, name="later").state == "done"
    assert read_kinds(plain, index) == kinds
    for name, tags in (("all", ()), ("one", ("--tags", "v1"))):
        assert copy(hub, *tags, there, f"captain/{name}", name=name).state == "done"
        assert read_kinds(hub, f"captain/{name}/referrers/{image}") == kinds
        assert list(read_kinds(hub, f"captain/{name}/referrers/{sbom}")) == [signature]
