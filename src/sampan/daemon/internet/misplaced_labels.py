"""Finds access control labels in Compose file sections that never reach the engine."""

import os
import stat
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from sampan.errors import SampanError
from sampan.wire.extensions.labels import EGRESS

if TYPE_CHECKING:
    from sampan.compose.load.yamltree import YamlDocument

_MAX_FILE_BYTES = 1 << 20


def read_misplaced_label(
    files: Sequence[str], service: str, label: str, keyword: bytes = b""
) -> str:
    """Return the wrong key under which the service has `label`, or "".

    Blocks. A later file's finding wins, and a `!reset` of `deploy.labels` clears earlier ones.
    `include`, `extends` and interpolation are not applied. Missing or invalid files are skipped,
    because the client may have run on another host. So are files without the `keyword`, which
    saves loading the YAML parser.
    """
    wrong_key = ""
    for name in files:
        with suppress(OSError, ValueError, SampanError):
            content = _read_regular_file(name)
            if not wrong_key and keyword not in content.lower():
                continue
            from sampan.compose.load.text import decode_yaml_text
            from sampan.compose.load.yamltree import read_documents

            for document in read_documents(decode_yaml_text(content, name), name):
                if _resets_labels(document, service):
                    wrong_key = ""
                wrong_key = _find_in_tree(document.tree, service, label) or wrong_key
    return wrong_key


def _read_regular_file(name: str) -> bytes:
    """Return a regular file's content; empty for other types or above 1 MiB. Raises OSError."""
    path_fd = os.open(name, os.O_PATH | os.O_CLOEXEC)
    try:
        info = os.fstat(path_fd)
        if not stat.S_ISREG(info.st_mode) or info.st_size > _MAX_FILE_BYTES:
            return b""
        with open(f"/proc/self/fd/{path_fd}", "rb") as file:  # noqa: PTH123
            return file.read(info.st_size)
    finally:
        os.close(path_fd)


def _resets_labels(document: "YamlDocument", service: str) -> bool:
    """Return whether the document resets the service's `deploy.labels`, a parent or a child."""
    labels = ("services", service, "deploy", "labels")
    return any(tuple(path[:4]) == labels[: len(path)] for path in document.resets)


def _find_in_tree(tree: object, service: str, label: str) -> str:
    """Return the wrong key under which the service has `label` in one document, or ""."""
    from sampan.compose.model.label_checks import find_misplacement

    definition = _get_mapping(_get_mapping(tree, "services"), service)
    labels = _get_mapping(definition, "deploy").get("labels")
    keys = [str(entry) for entry in labels] if isinstance(labels, list | dict) else []
    wrong_key = find_misplacement(label, [key.partition("=")[0] for key in keys], definition)
    if label == EGRESS and isinstance(tree, dict):  # any service may be meant
        return wrong_key or find_misplacement(label, (), tree)
    return wrong_key


def _get_mapping(tree: object, key: str) -> Mapping[str, Any]:
    """Return `tree[key]` if both are mappings, else {}."""
    value = tree.get(key) if isinstance(tree, dict) else None
    return value if isinstance(value, dict) else {}
