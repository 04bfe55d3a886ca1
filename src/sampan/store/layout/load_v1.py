"""Convert archives from before Docker 1.10, in which each layer is a directory and an image.

    <id>/json        its config, with the id of its parent
    <id>/layer.tar
    repositories     {"busybox": {"latest": id}}

Each image gets a manifest.json entry, and a current config with the diff IDs and history of its
whole parent chain. The new image IDs are the digests of these configs. For images from Docker 1.8.3
and later, they match the IDs that Docker assigns.
"""

from collections.abc import Callable
from typing import Any

import msgspec

from sampan.oci.digest import Digest, get_hex, sha256_of
from sampan.store.layout import documents
from sampan.store.layout.documents import InvalidArchive, SavedImage
from sampan.store.layout.load_members import ArchiveMembers
from sampan.store.snapshots import check_depth

_CONFIG = "/json"
_ESCAPES = ((b"<", rb"\u003c"), (b">", rb"\u003e"), (b"&", rb"\u0026"))  # as Go writes JSON
_OLD_FIELDS = frozenset({"id", "parent", "parent_id", "layer_id", "Size", "throwaway"})

DiffIdOf = Callable[[str], Digest]  # member name -> diff ID of its layer
_Names = dict[str, dict[str, str]]


class _Command(msgspec.Struct, frozen=True):
    Cmd: list[str] | str | None = None


class _Config(msgspec.Struct, frozen=True):
    """The fields of a v1 config that the conversion reads."""

    parent: str | None = None
    created: str | None = None
    author: str | None = None
    comment: str | None = None
    container_config: _Command | None = None


class _Line(msgspec.Struct, frozen=True):
    """An image's parent chain, base first; `image_id` is the converted ID."""

    diff_ids: tuple[Digest, ...] = ()
    history: tuple[dict[str, str], ...] = ()
    layers: tuple[str, ...] = ()
    image_id: str = ""


def convert_images(parts: ArchiveMembers, diff_id_of: DiffIdOf) -> list[SavedImage]:
    """Convert v1 images, parents first, and add their new configs to `members`.

    Raises InvalidArchive, and Conflict if an image has too many layers.
    """
    old = {
        name.removesuffix(_CONFIG): data
        for name, data in parts.documents.items()
        if name.endswith(_CONFIG) and name.count("/") == 1
    }
    configs = {old_id: _parse(old_id, data, _Config) for old_id, data in old.items()}
    names = _group_names_by_id(parts.documents.get(documents.REPOSITORIES, b"{}"), set(configs))
    lines = {"": _Line()}
    images = []
    for old_id in _order(configs):
        below = lines[configs[old_id].parent or ""]
        layer = f"{old_id}/layer.tar"
        check_depth(len(below.layers) + 1)
        line = _Line(
            (*below.diff_ids, diff_id_of(layer)),
            (*below.history, _make_entry(configs[old_id])),
            (*below.layers, layer),
        )
        data = _encode(_parse(old_id, old[old_id], dict[str, Any]), line)
        path = f"{get_hex(sha256_of(data))}.json"
        parts.keep_document(path, data)
        lines[old_id] = msgspec.structs.replace(line, image_id=sha256_of(data))
        images.append(
            SavedImage(
                Config=path,
                RepoTags=tuple(names.get(old_id, ())) or None,
                Layers=line.layers,
                Parent=below.image_id or msgspec.UNSET,
            )
        )
    return images


def _order(configs: dict[str, _Config]) -> list[str]:
    """Sort image ids, parents before their children.

    Raises InvalidArchive for a missing parent or a cycle.
    """
    ordered: dict[str, None] = {}
    for start in configs:
        line: dict[str, None] = {}
        following = start
        while following and following not in ordered:
            if following not in configs or following in line:
                raise InvalidArchive(f"image {start!r} has an incomplete parent chain")
            line[following] = None
            following = configs[following].parent or ""
        ordered |= dict.fromkeys(reversed(line))
    return list(ordered)


def _make_entry(config: _Config) -> dict[str, str]:
    """Return the history entry of an old image's layer."""
    command = (config.container_config or _Command()).Cmd or ""
    entry = {
        "created": config.created,
        "author": config.author,
        "created_by": command if isinstance(command, str) else " ".join(command),
        "comment": config.comment,
    }
    return {key: value for key, value in entry.items() if value}


def _encode(config: dict[str, Any], line: _Line) -> bytes:
    """Encode a v1 config in the current format, with the layers and history of `chain`."""
    kept = {key: value for key, value in config.items() if key not in _OLD_FIELDS}
    kept["rootfs"] = {"type": "layers", "diff_ids": line.diff_ids}
    kept["history"] = line.history
    data = msgspec.json.encode(dict(sorted(kept.items())))
    for character, escaped in _ESCAPES:
        data = data.replace(character, escaped)
    return data


def _group_names_by_id(repositories: bytes, known: set[str]) -> dict[str, list[str]]:
    """Parse the `repositories` file into `name:tag` lists by v1 image ID.

    Raises InvalidArchive for an ID that is not in `image_ids`.
    """
    names_by_id: dict[str, list[str]] = {}
    for name, tags in _parse(documents.REPOSITORIES, repositories, _Names).items():
        for tag, old_id in tags.items():
            if old_id not in known:
                raise InvalidArchive(f"invalid target ID: {old_id}")
            names_by_id.setdefault(old_id, []).append(f"{name}:{tag}")
    return names_by_id


def _parse(name: str, data: bytes, kind: type[Any]) -> Any:
    """Decode the JSON member `name` as `kind`. Raises InvalidArchive."""
    try:
        return msgspec.json.decode(data, type=kind)
    except (msgspec.DecodeError, RecursionError) as error:
        raise InvalidArchive(f"{name}: {error}") from error
