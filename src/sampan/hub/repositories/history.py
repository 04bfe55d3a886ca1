"""An image's build history, paired with its layers. No I/O."""

from collections.abc import Sequence

import msgspec
from msgspec import Struct


class ManifestLayerInfo(Struct, frozen=True):
    digest: str
    size: int
    media_type: str
    title: str = ""  # the file name, if the layer is a file


class HistoryLine(Struct, frozen=True):
    """One line of an image's history; `layer` is None for those that changed no files."""

    created_by: str
    layer: ManifestLayerInfo | None


def pair_with_layers(config: bytes, layers: Sequence[ManifestLayerInfo]) -> list[HistoryLine]:
    """Pair the config's history with the layers; return the layers alone if the two don't fit."""
    try:
        entries = msgspec.json.decode(config).get("history") or []
        steps = [
            (str(entry.get("created_by") or ""), bool(entry.get("empty_layer")))
            for entry in entries
        ]
    except (msgspec.MsgspecError, AttributeError, TypeError):
        steps = []
    if sum(not is_empty for _, is_empty in steps) != len(layers):
        return [HistoryLine("", layer) for layer in layers]
    remaining = iter(layers)
    return [
        HistoryLine(format_instruction(created_by), None if is_empty else next(remaining))
        for created_by, is_empty in steps
    ]


def format_instruction(created_by: str) -> str:
    """Convert a history entry's `created_by` to an approximate Dockerfile instruction.

    Drops the `#(nop)` prefix and a "# buildkit" suffix, and turns `/bin/sh -c` into RUN.
    """
    text = created_by.strip()
    for prefix, replacement in (
        ("/bin/sh -c #(nop) ", ""),
        ("/bin/sh -c ", "RUN "),
        ("RUN /bin/sh -c ", "RUN "),
    ):
        if text.startswith(prefix):
            text = replacement + text[len(prefix) :].strip()
            break
    return text.removesuffix("# buildkit").strip()
