"""Copies of volumes on their way between two nodes."""

import io
from contextlib import ExitStack, closing

import pytest

from sampan.errors import DataLoss
from sampan.store.metadata import Database, Documents
from sampan.volumes import tree_stream
from sampan.volumes.copies import VolumeCopyStore
from sampan.volumes.store import VolumeStore


class Node:
    def __init__(self, root, database):
        documents = Documents(database, "volume")
        self.store = VolumeStore(documents=documents, root=root / "volumes")
        self.copies = VolumeCopyStore(root / "volumes", self.store)

    def read(self, name, file):
        return (self.store.mountpoint(name) / file).read_text()


@pytest.fixture
def nodes(tmp_path, monkeypatch):
    monkeypatch.setattr(tree_stream, "TIMESTAMP_GRANULARITY_NS", -1)
    with ExitStack() as stack:
        made = []
        for name in ("1", "2"):
            (tmp_path / name).mkdir()
            database = stack.enter_context(closing(Database(tmp_path / name / "db")))
            made.append(Node(tmp_path / name, database))
        volume, _ = made[0].store.create("data")
        (volume.mountpoint / "large").write_bytes(bytes(1 << 20))
        (volume.mountpoint / "small").write_text("old")
        yield made


def pass_on(first, two, mark, *, cut=0):
    """The bytes of files that travelled."""
    out = io.BytesIO()
    base = two.copies.find_base("data")
    if not first.copies.can_send_incrementally("data", "two", base):
        base = ""
    sent = first.copies.send("data", "two", mark, base, out)
    content = out.getvalue()
    two.copies.receive("data", mark, base, io.BytesIO(content[: len(content) - cut]))
    return sent


def test_a_copy_is_staged_until_it_is_installed(nodes):
    first, two = nodes
    pass_on(first, two, "m1")
    assert two.store.find("data") is None
    (first.store.mountpoint("data") / "small").write_text("new")
    assert pass_on(first, two, "m2") == 3
    two.copies.install("data")
    assert two.read("data", "small") == "new"
    assert (two.store.mountpoint("data") / "large").stat().st_nlink == 1


def test_an_interrupted_copy_keeps_the_previous_copy(nodes):
    first, two = nodes
    pass_on(first, two, "m1")
    (first.store.mountpoint("data") / "small").write_text("new")
    with pytest.raises(DataLoss):
        pass_on(first, two, "m2", cut=5 * 512)
    assert two.copies.find("data").copy_id == "m1"
    two.copies.install("data")
    assert two.read("data", "small") == "old"


def test_a_crash_while_a_copy_is_installed_is_recovered(nodes):
    first, two = nodes
    pass_on(first, two, "m1")
    two.store.replace("data", two.copies._get_directory("data") / "m1")
    two.copies.install("data")
    assert two.read("data", "small") == "old"
    assert two.copies.find("data").installed_ns


def test_an_installed_volume_is_the_base_of_the_next_copy_while_unchanged(nodes):
    first, two = nodes
    pass_on(first, two, "m1")
    two.copies.install("data")
    (first.store.mountpoint("data") / "small").write_text("new")
    assert pass_on(first, two, "m2") == 3
    two.copies.install("data")
    (two.store.mountpoint("data") / "small").write_text("changed there")
    assert pass_on(first, two, "m3") > 1 << 20
    two.copies.install("data")
    assert two.read("data", "small") == "new"
