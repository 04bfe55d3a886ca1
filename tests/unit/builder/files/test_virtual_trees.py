"""Trees of several platforms as one."""

import io
import tarfile

import pytest

from sampan.builder.files.directory import DirectoryTree
from sampan.builder.files.trees import walk
from sampan.builder.files.virtual_trees import DuplicateFile, FlatTree, JoinedTree, MergedTree
from sampan.engine.builds.buildkit.export.file_send import write_tar
from sampan.lib.tar.reader import TarEntry


@pytest.fixture
def trees(tmp_path):
    for name in ("amd64", "arm64"):
        (tmp_path / name / "bin").mkdir(parents=True)
        (tmp_path / name / "bin" / name).write_text(f"for {name}")
    return {name: DirectoryTree(tmp_path / name) for name in ("amd64", "arm64")}


def test_merged_directories_have_the_files_of_all(trees):
    trees["told"] = FlatTree([(TarEntry(name="a.json"), b"{}")])
    merged = MergedTree(trees)
    names = [entry.name for entry in walk(merged, "")]
    assert names == ["a.json", "bin", "bin/amd64", "bin/arm64"]
    assert b"".join(merged.data(merged.find("bin/arm64"))) == b"for arm64"


def test_a_file_of_two_platforms_is_refused(trees, tmp_path):
    (tmp_path / "arm64/bin/amd64").mkdir()
    with pytest.raises(DuplicateFile, match="cannot overwrite bin/amd64 from amd64 with arm64"):
        MergedTree(trees)


def test_an_archive_of_several_trees(trees, tmp_path):
    (tmp_path / "arm64/again").hardlink_to(tmp_path / "arm64/bin/arm64")
    out = io.BytesIO()
    write_tar(JoinedTree(trees), 5_000_000_000, out)
    with tarfile.open(fileobj=io.BytesIO(out.getvalue())) as archive:
        assert archive.extractfile("arm64/bin/arm64").read() == b"for arm64"
        assert archive.getmember("arm64/bin/arm64").islnk()
        assert {member.mtime for member in archive} <= {0, 5}
