"""Stores of earlier format versions open whole."""

import sqlite3

from sampan.oci.image_config import ImageSpec, encode
from sampan.oci.reference import parse_reference
from sampan.store.content import ContentStore
from sampan.store.images import ImageStore
from sampan.store.metadata import Database
from sampan.store.schema import MIGRATIONS


def test_images_of_version_1_keep_their_names_and_digests(tmp_path):
    content = ContentStore(tmp_path / "content")
    image = content.put(encode(ImageSpec(architecture="amd64", os="linux"))).digest
    pulled = "sha256:" + "d" * 64
    old = sqlite3.connect(tmp_path / "db")
    old.executescript(f"{MIGRATIONS[0]}PRAGMA user_version = 1;")
    old.execute("INSERT INTO images VALUES (?, NULL, ?, NULL, 0, NULL, 1, 1, 0)", (image, b"[]"))
    old.execute("INSERT INTO image_refs VALUES ('docker.io/library/app:1', ?)", (image,))
    old.execute("INSERT INTO image_digests VALUES ('docker.io/library/app', ?, ?)", (pulled, image))
    old.commit()
    old.close()

    database = Database(tmp_path / "db")
    images = ImageStore(database, content)
    assert images.resolve_named("app:1").image.id == images.resolve(f"app@{pulled}").id == image
    assert images.resolve_named("app:1").root_digest is None  # the next push writes its manifest
    images.publish(pulled, {pulled: image}, tags=[parse_reference("app:1")])
    assert images.resolve_named("app:1").root_digest == pulled
    database.close()
