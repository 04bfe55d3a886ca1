"""Layers merged as directories."""

import os

import pytest

from sampan.builder.squash import merge_layers
from unit.builder.layers import read_layer, write_layer


@pytest.fixture
def into(tmp_path_factory):
    return tmp_path_factory.mktemp("into")


@pytest.mark.parametrize(
    ("layers", "merged"),
    [
        ([{"d/a": "1", "d/b": "1", "x": "1"}, {"d/b": "2"}], {"d/a": "1", "d/b": "2", "x": "1"}),
        ([{"d/a": "1", "f": "1"}, {"d": None, "f": None}], {"d": None, "f": None}),
        ([{"d/a": "1"}, {"d": None}, {"d/b": "3"}], {"d": "/", "d/b": "3"}),
        ([{"d/a": "1"}, {"d": "/", "d/b": "2"}, {"d/c": "3"}], {"d": "/", "d/b": "2", "d/c": "3"}),
    ],
    ids=["the uppermost counts", "removals stay", "a folder made again", "an opaque folder"],
)
def test_layers_are_merged(tmp_path, into, layers, merged):
    made = [write_layer(tmp_path / str(number), files) for number, files in enumerate(layers)]
    merge_layers(made[::-1], into)
    assert read_layer(into) == merged


def test_directory_attributes_come_from_the_top_layer(tmp_path, into):
    lower, upper = (write_layer(tmp_path / name, {f"d/{name}": "1"}) for name in "lu")
    (upper / "d").chmod(0o711)
    os.chown(upper / "d", 5, 6)
    os.utime(upper / "d", ns=(1, 2_000_000_000))
    merge_layers([upper, lower], into)
    file_stat = (into / "d").stat()
    assert (file_stat.st_mode & 0o7777, file_stat.st_uid, file_stat.st_gid) == (0o711, 5, 6)
    assert file_stat.st_mtime_ns == 2_000_000_000
