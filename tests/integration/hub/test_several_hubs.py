"""Two hubs with roots of their own on one PostgreSQL database and one bucket."""

import json
import shutil
import signal

import pytest

from integration.hub.hubs import Hub
from integration.hub.layouts import skopeo
from unit.hub.running import LAYER, PASSWORD, descriptor
from unit.hub.servers import wait_until
from unit.hub.whole import Tool


@pytest.fixture(scope="module")
def bucket():
    import boto3
    from moto.server import ThreadedMotoServer

    server = ThreadedMotoServer(ip_address="127.0.0.1", port=0, verbose=False)
    server.start()
    endpoint = "http://{}:{}".format(*server.get_host_and_port())
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("AWS_ACCESS_KEY_ID", "key")
        patch.setenv("AWS_SECRET_ACCESS_KEY", "secret")
        client = boto3.client("s3", endpoint_url=endpoint, region_name="us-east-1")
        client.create_bucket(Bucket="hubs")
        yield client, ("--storage", "s3://hubs/of/us", "--s3-endpoint", endpoint)
        client.close()
    server.stop()


@pytest.fixture(scope="module")
def hubs(tmp_path_factory, postgresql, bucket):
    options = ("--without-accounts", "--shared", "--database-url", postgresql.make_database())
    first, two = (Hub(tmp_path_factory.mktemp("hub"), *options, *bucket[1]) for _ in range(2))
    with first:
        wait_for_jobs(first)
        with two:
            yield first, two


def wait_for_jobs(hub):
    wait_until(lambda: "this hub does the jobs" in hub.log.read_text(), hub.log.read_text)


def test_an_upload_continues_on_another_hub(hubs, bucket):
    """Each request meets the other one, and one of them is killed and has lost its disk."""
    first, two = hubs
    parts = [b"a" * 70_000, b"b" * 5, b"c" * 9]
    place = first.post("/v2/team/app/blobs/uploads/").headers["Location"]
    assert two.patch(place, parts[0]).status == 202
    assert first.get(place).headers["Range"] == "0-69999"
    assert first.patch(place, parts[1], Content_Range="70000-70004").status == 202
    two.stop(signal.SIGKILL)
    shutil.rmtree(two.root)
    two.start()
    content = b"".join(parts)
    assert two.finish(place, content, parts[2]).status == 201
    assert first.has_blob(content)
    assert first.get(place).status == 404
    left = bucket[0].list_objects_v2(Bucket="hubs", Prefix="of/us/uploads/")
    assert left["KeyCount"] == 0


def test_images_are_shared_between_hubs(hubs, tmp_path):
    first, two = hubs
    manifest = two.image()
    first.push_blob(b"one's")
    manifest["layers"].append(descriptor(b"one's", LAYER))
    first.push_manifest(manifest, "v1")
    skopeo("copy", f"docker://{two.address}/team/app:v1", f"dir:{tmp_path}/out")
    assert (tmp_path / "out" / "manifest.json").read_text() == json.dumps(manifest)


def test_another_hub_takes_over_the_jobs(hubs):  # the last of these two hubs
    first, two = hubs
    assert "this hub does the jobs" not in two.log.read_text()
    first.stop(signal.SIGKILL)
    wait_for_jobs(two)


def test_accounts_have_the_same_keys(tmp_path, postgresql, bucket):
    """A token of one counts at the other; a hub with keys of its own doesn't start."""
    options = ("--shared", "--database-url", postgresql.make_database(), *bucket[1])
    first, two = (Hub(tmp_path / name, *options) for name in ("one", "two"))
    with first:
        with pytest.raises(AssertionError, match="replace it with their copy"), two:
            pass
        for name in ("token-key.pem", "sealing.key"):
            shutil.copy(first.root / name, two.root / name)
        added = first.sampan(
            "user", "add", "--password-stdin", *options[1:3], "mate", stdin=PASSWORD
        )
        assert added.returncode == 0, added.stderr
        with two:
            header = Tool(two, "mate").header
            assert {hub.get("/v2/user", Authorization=header).status for hub in (first, two)} == {
                200
            }
