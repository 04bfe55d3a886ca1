"""What a difference of two trees holds."""

import os
import shutil
import stat

import pytest

from sampan.builder.llb.difference import TreeDifference, has_opaque_directory
from sampan.store.trees.extractor import OPAQUE_XATTR
from unit.builder.layers import read_layer


@pytest.fixture
def trees(tmp_path):
    lower, upper, into = (tmp_path / name for name in ("lower", "upper", "into"))
    (lower / "d/sub").mkdir(parents=True)
    (lower / "d/kept").write_text("kept")
    (lower / "d/gone").write_text("gone")
    (lower / "d/changed").write_text("old")
    (lower / "other").mkdir()
    shutil.copytree(lower, upper, symlinks=True)
    into.mkdir()
    return lower, upper, into


def compare(trees, layer=None):
    """Return whether the difference is all of `layer`, and its files."""
    lower, upper, into = trees
    shutil.rmtree(into)
    into.mkdir()
    difference = TreeDifference(lower, upper, layer)
    difference.compare()
    difference.write(into)
    return difference.is_whole_layer, read_layer(into)


def test_a_diff_has_new_changed_and_removed_files(trees):
    _, upper, into = trees
    (upper / "d/gone").unlink()
    (upper / "d/changed").write_text("new")
    (upper / "d/link").symlink_to("kept")
    os.link(upper / "d/changed", upper / "d/twin")
    files = compare(trees)[1]
    assert files == {"d/gone": None, "d/changed": "new", "d/link": "-> kept", "d/twin": "new"}
    assert (into / "d/twin").stat().st_ino == (into / "d/changed").stat().st_ino


def test_a_directory_is_compared_only_by_its_own_attributes(trees):
    _, upper, into = trees
    os.utime(upper / "other", ns=(1, 1))
    (upper / "d/sub").chmod(0o700)
    compare(trees)
    assert [path.name for path in into.rglob("*")] == ["d", "sub"]
    assert stat.S_IMODE((into / "d/sub").stat().st_mode) == 0o700


def test_equal_trees_have_an_empty_diff(trees):
    compare(trees)
    assert list(trees[2].iterdir()) == []


def test_a_layer_equals_the_diff_unless_it_contains_unchanged_entries(trees, tmp_path):
    _, upper, _ = trees
    layer = tmp_path / "layer"
    (layer / "d").mkdir(parents=True)
    (upper / "d/new").write_text("new")
    shutil.copy2(upper / "d/new", layer / "d/new")
    assert compare(trees, layer)[0]
    shutil.copy2(upper / "d/kept", layer / "d/kept")
    assert not compare(trees, layer)[0]


def test_only_paths_in_the_layer_are_compared_unless_it_hides_a_directory(trees, tmp_path):
    _, upper, _ = trees
    layer = tmp_path / "layer"
    (layer / "d").mkdir(parents=True)
    (upper / "d/gone").unlink()
    assert compare(trees, layer)[0]  # by the layer, nothing was removed
    assert not has_opaque_directory(layer)
    os.setxattr(layer / "d", OPAQUE_XATTR, b"y")
    assert has_opaque_directory(layer)
    assert compare(trees, layer) == (False, {"d/gone": None})
