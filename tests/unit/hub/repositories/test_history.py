"""Layers beside the instructions that made them; anybody may push any config."""

import json

import pytest

from sampan.hub.repositories.history import (
    HistoryLine,
    ManifestLayerInfo,
    format_instruction,
    pair_with_layers,
)

LAYERS = [ManifestLayerInfo("sha256:a", 1, "tar"), ManifestLayerInfo("sha256:b", 2, "tar")]


def test_layers_are_assigned_to_the_steps_that_changed_files():
    history = [
        {"created_by": "/bin/sh -c #(nop) ADD file:1 in / "},
        {"created_by": '/bin/sh -c #(nop)  CMD ["sh"]', "empty_layer": True},
        {"created_by": "RUN /bin/sh -c make # buildkit"},
    ]
    assert pair_with_layers(json.dumps({"history": history}).encode(), LAYERS) == [
        HistoryLine("ADD file:1 in /", LAYERS[0]),
        HistoryLine('CMD ["sh"]', None),
        HistoryLine("RUN make", LAYERS[1]),
    ]


@pytest.mark.parametrize(
    "config",
    [b"", b"{", b"[]", b"7", b'{"history": 7}', b'{"history": [7]}', b'{"history": [{}]}'],
)
def test_without_a_matching_history_only_the_layers_are_shown(config):
    assert pair_with_layers(config, LAYERS) == [HistoryLine("", layer) for layer in LAYERS]


def test_history_commands_are_made_readable():
    assert format_instruction("/bin/sh -c apt-get update") == "RUN apt-get update"
    assert format_instruction("COPY a b # buildkit") == "COPY a b"
