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

_CONFIG_SUFFIX = "/json"
_ESCAPES = ((b"<", rb"\u003c"), (b">", rb"\u003e"), (b"&", rb"\u0026"))  # as Go writes JSON
_V1_ONLY_FIELDS = frozenset({"id", "parent", "parent_id", "layer_id", "Size", "throwaway"})

DiffIdLookup = Callable[[str], Digest]  # member name -> diff ID of its layer
_Repositories = dict[str, dict[str, str]]


class _ContainerConfig(msgspec.Struct, frozen=True):
    Cmd: list[str] | str | None = None


class _V1Config(msgspec.Struct, frozen=True):
    """The fields of a v1 config that the conversion reads."""

    parent: str | None = None
    created: str | None = None
    author: str | None = None
    comment: str | None = None
    container_config: _ContainerConfig | None = None


class _Chain(msgspec.Struct, frozen=True):
    """An image's parent chain, base first; `image_id` is the converted ID."""

    diff_ids: tuple[Digest, ...] = ()
    history: tuple[dict[str, str], ...] = ()
    layers: tuple[str, ...] = ()
    image_id: str = ""


def convert_images(members: ArchiveMembers, get_diff_id: DiffIdLookup) -> list[SavedImage]:
    """Convert v1 images, parents first, and add their new configs to `members`.

    Raises InvalidArchive, and Conflict if an image has too many layers.
    """
    raw_configs = {
        name.removesuffix(_CONFIG_SUFFIX): data
        for name, data in members.documents.items()
        if name.endswith(_CONFIG_SUFFIX) and name.count("/") == 1
    }
    configs = {old_id: _parse(old_id, data, _V1Config) for old_id, data in raw_configs.items()}
    names = _group_names_by_id(members.documents.get(documents.REPOSITORIES, b"{}"), set(configs))
    chains = {"": _Chain()}
    images = []
    for old_id in _sort_parents_first(configs):
        parent = chains[configs[old_id].parent or ""]
        layer = f"{old_id}/layer.tar"
        check_depth(len(parent.layers) + 1)
        chain = _Chain(
            (*parent.diff_ids, get_diff_id(layer)),
            (*parent.history, _make_history_entry(configs[old_id])),
            (*parent.layers, layer),
        )
        data = _encode_config(_parse(old_id, raw_configs[old_id], dict[str, Any]), chain)
        path = f"{get_hex(sha256_of(data))}.json"
        members.add_document(path, data)
        chains[old_id] = msgspec.structs.replace(chain, image_id=sha256_of(data))
        images.append(
            SavedImage(
                Config=path,
                RepoTags=tuple(names.get(old_id, ())) or None,
                Layers=chain.layers,
                Parent=parent.image_id or msgspec.UNSET,
            )
        )
    return images


def _sort_parents_first(configs: dict[str, _V1Config]) -> list[str]:
    """Sort image ids, parents before their children.

    Raises InvalidArchive for a missing parent or a cycle.
    """
    ordered: dict[str, None] = {}
    for start in configs:
        chain: dict[str, None] = {}
        current = start
        while current and current not in ordered:
            if current not in configs or current in chain:
                raise InvalidArchive(f"image {start!r} has an incomplete parent chain")
            chain[current] = None
            current = configs[current].parent or ""
        ordered |= dict.fromkeys(reversed(chain))
    return list(ordered)


def _make_history_entry(config: _V1Config) -> dict[str, str]:
    """Return the history entry of an old image's layer."""
    command = (config.container_config or _ContainerConfig()).Cmd or ""
    entry = {
        "created": config.created,
        "author": config.author,
        "created_by": command if isinstance(command, str) else " ".join(command),
        "comment": config.comment,
    }
    return {key: value for key, value in entry.items() if value}


def _encode_config(config: dict[str, Any], chain: _Chain) -> bytes:
    """Encode a v1 config in the current format, with the layers and history of `chain`.

    V1-only fields are dropped. Top-level keys are sorted and `<>&` escaped, as Go does, so that the
    ID matches Docker's.
    """
    converted = {key: value for key, value in config.items() if key not in _V1_ONLY_FIELDS}
    converted["rootfs"] = {"type": "layers", "diff_ids": chain.diff_ids}
    converted["history"] = chain.history
    data = msgspec.json.encode(dict(sorted(converted.items())))
    for character, escaped in _ESCAPES:
        data = data.replace(character, escaped)
    return data


def _group_names_by_id(repositories: bytes, image_ids: set[str]) -> dict[str, list[str]]:
    """Parse the `repositories` file into `name:tag` lists by v1 image ID.

    Raises InvalidArchive for an ID that is not in `image_ids`.
    """
    names_by_id: dict[str, list[str]] = {}
    for name, tags in _parse(documents.REPOSITORIES, repositories, _Repositories).items():
        for tag, old_id in tags.items():
            if old_id not in image_ids:
                raise InvalidArchive(f"invalid target ID: {old_id}")
            names_by_id.setdefault(old_id, []).append(f"{name}:{tag}")
    return names_by_id


def _parse(name: str, data: bytes, kind: type[Any]) -> Any:
    """Decode the JSON member `name` as `kind`. Raises InvalidArchive."""
    try:
        return msgspec.json.decode(data, type=kind)
    except (msgspec.DecodeError, RecursionError) as error:
        raise InvalidArchive(f"{name}: {error}") from error
