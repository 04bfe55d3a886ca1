"""Signatures go along to and from a registry that has no list of referrers."""

import asyncio
import json

import pytest

from integration.registry.registry_parts import Server
from sampan.hub.automation_setup import make_copies
from sampan.hub.config import HubConfig
from sampan.hub.copying import rules, runner
from unit.hub.running import INDEX, MANIFEST, descriptor, digest_of
from unit.hub.whole import WholeHub, basic


@pytest.fixture
def server(tmp_path):
    (tmp_path / "old").mkdir()
    found = Server(tmp_path / "old")
    yield found
    found.close()


@pytest.fixture
def hub(tmp_path, monkeypatch):
    monkeypatch.setattr(runner, "LOOK_EVERY_S", 9999.0)
    (tmp_path / "hub").mkdir()
    with WholeHub(tmp_path / "hub") as found:
        found.root = tmp_path / "hub"
        found.user("captain", admin=True)
        yield found


def copy(hub, source, target, *tags):
    wanted = rules.NewCopyRule(
        name=f"{source} {target} {len(tags)}", source=source, target=target, tags=tags
    )
    hub.database.write_now(lambda connection: rules.add(connection, wanted, "captain"))
    config = HubConfig(root=hub.root, listen=f"127.0.0.1:{hub.port}")
    copies = make_copies(config, hub.database, hub.services.signer)
    asyncio.run_coroutine_threadsafe(copies.run_due(), hub.loop).result(60)
    done = hub.database.read_now(lambda connection: rules.get_rule(connection, wanted.name))
    assert (done.state, done.problem) == ("done", "")


def attach(hub, name, subject, kind):
    """Something of its own kind that has `subject`; its digest."""
    header = basic("captain")
    found = hub.call("GET", f"/v2/{name}/manifests/{subject}", Authorization=header)
    config = json.loads(found.body)["config"]
    document = {"schemaVersion": 2, "mediaType": MANIFEST, "artifactType": kind, "layers": []}
    document |= {"config": config, "subject": descriptor(found.body, MANIFEST)}
    body = json.dumps(document).encode()
    path = f"/v2/{name}/manifests/{digest_of(body)}"
    answer = hub.call("PUT", path, body, Authorization=header, Content_Type=MANIFEST)
    assert answer.status == 201, answer.body
    return digest_of(body)


def listed(hub, name, subject):
    path = f"/v2/{name}/referrers/{subject}"
    found = hub.call("GET", path, Authorization=basic("captain")).json["manifests"]
    return {each["digest"]: each["artifactType"] for each in found}


def test_there_and_back(hub, server):
    image, _ = hub.push("captain/app", "v1", who="captain")
    sbom = attach(hub, "captain/app", image, "application/spdx+json")
    signature = attach(hub, "captain/app", sbom, "application/vnd.cncf.notary.signature")
    copy(hub, "captain/app", f"{server.host}/app")
    tag = image.replace(":", "-")

    def read_index():
        answer = ask(server, f"/v2/app/manifests/{tag}")
        return {each["digest"]: each["artifactType"] for each in answer["manifests"]}

    assert read_index() == {sbom: "application/spdx+json"}
    later = attach(hub, "captain/app", image, "application/x-later")
    copy(hub, "captain/app", f"{server.host}/app", "v*")
    assert read_index() == {sbom: "application/spdx+json", later: "application/x-later"}
    for number, tags in enumerate([(), ("v1",)]):
        name = f"captain/back{number}"
        copy(hub, f"{server.host}/app", name, *tags)
        assert listed(hub, name, image) == read_index()
        assert list(listed(hub, name, sbom)) == [signature]


def ask(server, path):
    from http.client import HTTPConnection

    connection = HTTPConnection("127.0.0.1", server.port, timeout=20)
    connection.request("GET", path, headers={"Accept": INDEX})
    answer = connection.getresponse()
    body = answer.read()
    connection.close()
    assert answer.status == 200, body
    return json.loads(body)
