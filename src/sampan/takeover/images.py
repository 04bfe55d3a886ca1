"""Transfer images between engines with `save` and `load`."""

import re
from collections.abc import Iterable, Iterator
from pathlib import Path

from sampan.client.api import Client
from sampan.client.exchange import quote
from sampan.errors import Internal
from sampan.store.trees.tree_copy import Progress
from sampan.takeover.inventory import ImageItem

_LOADED_ID = re.compile(r"Loaded image ID: (sha256:[0-9a-f]{64})")
_ID = re.compile(r"sha256:[0-9a-f]{64}")
_CHUNK_BYTES = 1 << 20


def save_image(client: Client, image: ImageItem, progress: Progress) -> Iterator[bytes]:
    """Yield the image's archive with all its tags; for a lost image, its container's files."""
    if image.container:
        response = client.call("GET", f"/containers/{image.container}/export")
    else:
        names = [("names", name) for name in image.tags or [image.id]]
        response = client.call("GET", "/images/get", query=names)
    for chunk in response.iter_chunks():
        progress(len(chunk))
        yield chunk


def save_image_to_file(client: Client, image: ImageItem, path: Path, progress: Progress) -> None:
    """Save the image to `path` unless that exists. The file appears only when it is complete."""
    if path.exists():
        return
    temp_path = path.with_suffix(".tar.part")
    with temp_path.open("wb") as out:
        for chunk in save_image(client, image, progress):
            out.write(chunk)
    temp_path.rename(path)


def read_archive(path: Path, progress: Progress) -> Iterator[bytes]:
    """Yield the file's chunks, and pass the size of each to `progress`."""
    with path.open("rb") as file:
        while chunk := file.read(_CHUNK_BYTES):
            progress(len(chunk))
            yield chunk


def load_image(client: Client, image: ImageItem, archive: Iterable[bytes]) -> str:
    """Load the archive and return the image's id, which may differ from the old engine's.

    For a lost image, imports the archive as a root file system. Raises Internal if the engine
    reports an error or no ID.
    """
    is_lost = bool(image.container)
    response = client.call(
        "POST",
        "/images/create" if is_lost else "/images/load",
        query=[("fromSrc", "-")] if is_lost else [("quiet", "1")],
        headers={"Content-Type": "application/x-tar"},
        body=archive,
    )
    output = ""
    for message in client.iter_objects(response):
        if "error" in message:
            raise Internal(f"loading {format_image_name(image)}: {message['error']}")
        output += message.get("stream") or message.get("status") or ""
    if is_lost and (imported := _ID.search(output)):
        return imported[0]
    if image_id := find_image(client, image):
        return image_id
    if loaded := _LOADED_ID.search(output):
        return loaded[1]
    raise Internal(
        f"loading {format_image_name(image)}: {output.strip() or 'the engine reported no ID'}"
    )


def ensure_tags(client: Client, image: ImageItem, image_id: str) -> None:
    """Give the image `image_id` those of `image`'s tags that the engine doesn't have yet."""
    for name in image.tags:
        if not find_image_id(client, name):
            repository, _, tag = name.rpartition(":")
            client.post(f"/images/{image_id}/tag", [("repo", repository), ("tag", tag)])


def find_image(client: Client, image: ImageItem) -> str:
    """Return the id that all of the image's tags, or its id if untagged, resolve to; or else ""."""
    image_ids = {find_image_id(client, name) for name in image.tags or [image.id]}
    return image_ids.pop() if len(image_ids) == 1 else ""


def find_image_id(client: Client, name: str) -> str:
    """Return the id of the image with this name or id; "" if the engine has none."""
    image = client.find(f"/images/{quote(name, '/:@')}/json")
    return image["Id"] if image else ""


def format_image_name(image: ImageItem) -> str:
    """Return a name of the image for messages: its first tag, or its short id."""
    if image.tags:
        return image.tags[0]
    short = image.id.removeprefix("sha256:")[:12]
    return f"{short}, as used by a container" if image.container else short
