"""An image that becomes a directory of the user's."""

import asyncio
import json
from base64 import b64encode

import pytest

from sampan.client.buildkit.layout import LayoutStores, find_cache, write_cache_index, write_index
from sampan.errors import AlreadyExists, DataLoss, SampanError
from sampan.oci.digest import sha256_of
from sampan.wire.buildkit.content import EXPORT_STORE, STORE_HEADER, WriteContentRequest
from sampan.wire.buildkit.protobuf import encode

DATA = b"content"
DIGEST = sha256_of(DATA)
TOP = {"mediaType": "application/vnd.oci.image.manifest.v1+json", "size": 1}


class Sent:
    """See rpc.streams.Stream."""

    def __init__(self, expected, *pieces):
        self.headers = {STORE_HEADER: EXPORT_STORE}
        self._left = [
            *(WriteContentRequest(action=1, expected=expected, data=piece) for piece in pieces),
            WriteContentRequest(action=2, expected=expected),
        ]

    async def receive(self):
        return encode(self._left.pop(0))

    async def send(self, message):
        pass


def take(root, *sent):
    asyncio.run(LayoutStores({EXPORT_STORE: str(root)}).receive_blob(Sent(*sent)))


def test_a_blob_is_transferred_in_chunks_and_only_once(tmp_path):
    take(tmp_path, DIGEST, DATA[:3], DATA[3:])
    assert (tmp_path / "blobs/sha256" / DIGEST[7:]).read_bytes() == DATA
    with pytest.raises(AlreadyExists):
        take(tmp_path, DIGEST, DATA)


@pytest.mark.parametrize(("name", "error"), [(DIGEST, DataLoss), ("sha256:../../x", SampanError)])
def test_a_blob_that_fails_verification_leaves_nothing(name, error, tmp_path):
    with pytest.raises(error):
        take(tmp_path, name, b"other")
    assert not [path for path in tmp_path.rglob("*") if path.is_file()]


def test_tags_move_and_other_images_are_retained(tmp_path):
    def put(digest, name):
        told = b64encode(json.dumps({**TOP, "digest": digest}).encode()).decode()
        write_index(str(tmp_path), {"containerimage.descriptor": told, "image.name": name})

    put(sha256_of(b"1"), "docker.io/a/b:1")
    put(sha256_of(b"2"), "")
    put(sha256_of(b"3"), "docker.io/a/b:1")
    manifests = json.loads((tmp_path / "index.json").read_text())["manifests"]
    names = [manifest["annotations"]["org.opencontainers.image.ref.name"] for manifest in manifests]
    assert names == ["latest", "1"]
    assert [manifest["digest"] for manifest in manifests] == [sha256_of(b"2"), sha256_of(b"3")]


def test_a_cache_is_found_by_its_tag_or_without_any(tmp_path):
    assert find_cache(str(tmp_path), "latest") == ""
    older = {"schemaVersion": 2, "manifests": [{**TOP, "digest": sha256_of(b"older")}]}
    (tmp_path / "index.json").write_text(json.dumps(older))
    take(tmp_path, DIGEST, DATA)
    write_cache_index(str(tmp_path), "a", json.dumps({**TOP, "digest": DIGEST}))
    write_cache_index(str(tmp_path), "b", json.dumps({**TOP, "digest": sha256_of(b"absent")}))
    assert [find_cache(str(tmp_path), tag) for tag in "ab"] == [DIGEST, sha256_of(b"older")]
