"""restic's first reading and the copy of the changes give the tree as it was in the pause."""

import os
import random
import shutil
from contextlib import contextmanager, suppress
from pathlib import Path
from unittest.mock import Mock

import pytest

from acceptance.public import needs_conda
from integration.backup.scenes import KEY, describe_files, make_repository, write_files
from sampan.backup_worker.layers import list_files
from sampan.backup_worker.model import SavedGroup, SavedTree
from sampan.backup_worker.output import StepCounter
from sampan.backup_worker.restic import Restic
from sampan.backup_worker.saving import reading
from sampan.backup_worker.saving.changes import DiskReserve, FirstScan
from sampan.backup_worker.saving.pausing import WriterPause
from sampan.backup_worker.scanning import rescan, scan_tree
from sampan.backup_worker.session import BackupSession
from sampan.backup_worker.staging import fetch_trees
from sampan.engine.backups.model import BackupSettings
from support.programs import CONDA

pytestmark = pytest.mark.timeout(300)

NAMES = ("a", "b", "c[1]", os.fsdecode(b"caf\xe9"))


@pytest.fixture(params=["/usr/bin", pytest.param(CONDA, marks=needs_conda, id="conda")])
def session(request, tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(request.param))
    monkeypatch.setattr(reading, "_LARGE_FILE_BYTES", 200_000)
    # The results must not depend on how full this machine's disk is.
    monkeypatch.setattr(DiskReserve, "measure_spare_bytes", lambda _reserve: 1 << 30)
    settings = BackupSettings(repository=str(make_repository(tmp_path)[0]), key=KEY)
    restic = Restic(settings, tmp_path / "cache", "engine")
    (tmp_path / "work").mkdir()
    steps = StepCounter(shows_bytes=False)
    return BackupSession(Mock(), restic, settings, tmp_path / "work", steps, {})


def change(root, outside, chance, count=40):
    """Do to a tree what programs do, and put links to `outside` in the places of folders."""

    def choose():
        path = root.joinpath(*chance.choices(NAMES, k=chance.randint(1, 3)))
        return path if path.parent.resolve() == path.parent else root / "a"

    def remove(path):
        shutil.rmtree(path) if path.is_dir() and not path.is_symlink() else path.unlink()

    def write(path):
        with os.fdopen(os.open(path, os.O_CREAT | os.O_RDWR | os.O_NOFOLLOW), "r+b") as file:
            file.seek(chance.choice([0, 5, 700_000]))
            file.write(chance.choice([bytes(300_000), chance.randbytes(300_000), b"text"]))
            file.truncate(chance.choice([None, None, 3, 900_000]))

    def chmod(path):
        if not path.is_symlink():
            path.chmod(chance.choice([0o700, 0o2755]))
            os.setxattr(path, "user.note", chance.randbytes(4))

    actions = [
        *[write, lambda path: path.mkdir(parents=True)] * 3,
        remove,
        chmod,
        lambda path: path.rename(choose()),
        lambda path: path.symlink_to(outside),
        lambda path: os.link(choose(), path, follow_symlinks=False),
        lambda path: os.chown(path, chance.randint(0, 9), 7, follow_symlinks=False),
    ]
    for _ in range(count):
        with suppress(OSError):
            chance.choice(actions)(choose())


def save(session, roots, *, before_reading, before_pause, in_pause, patterns=(), are_apart=False):
    first = FirstScan()
    trees = [SavedTree(path=str(root), stored=str(root), patterns=[*patterns]) for root in roots]
    for tree in trees:
        rescan(tree, on_entry=first.record_entry)
    before_reading()

    @contextmanager
    def pause(_group):
        before_pause()
        yield WriterPause(has_writers=False, limit="", deadline_s=0)
        in_pause()

    paths = {tree.path for tree in trees}
    reader = reading.TreeReader(session, first, pause, written=paths, running=paths)
    groups = [SavedGroup(name=tree.path, trees=[tree]) for tree in trees]
    parent = session.restic.save_stream("earlier", [b"text"], ["earlier"]).snapshot
    reader.save(groups if are_apart else [SavedGroup(name="all", trees=trees)], parent)
    assert [tree.error for tree in trees] == [""] * len(trees)
    return trees


def test_a_backup_has_the_tree_as_of_the_pause_despite_concurrent_changes(session, tmp_path):
    chance = random.Random(7)
    outside = tmp_path / "outside"
    write_files(outside, {"a": "secret", "b/a": "secret"})
    untouched = describe_files(outside)
    roots = [tmp_path / f"tree{number}" for number in range(12)]
    expected = []

    def change_all():
        for root in roots:
            root.mkdir(exist_ok=True)
            change(root, outside, chance)

    def note_and_change():
        expected.extend(map(describe_files, roots))
        change_all()

    change_all()
    steps = {"before_reading": change_all, "before_pause": change_all, "in_pause": note_and_change}
    trees = save(session, roots, **steps)
    assert not list((session.work / "changes").iterdir())
    places = fetch_trees(session, [(tree, session.work / "x") for tree in trees], ())
    for tree, place, files in zip(trees, places, expected, strict=True):
        assert describe_files(place) == files
        assert scan_tree(str(place)).entries == tree.entries
    assert describe_files(outside) == untouched


def test_a_part_comes_from_the_right_snapshot_and_patterns_hold_in_both(session, tmp_path):
    root = tmp_path / "tree[1]"
    write_files(root, dict.fromkeys(["d/old", "d/changed", "d/gone", "a.log", "d/b.log"], "first"))

    def before_pause():
        write_files(root, {"d/changed": "second", "d/new": "second", "d/c.log": "second"})
        (root / "d/gone").unlink()

    steps = {"before_reading": list, "before_pause": before_pause, "in_pause": list}
    [tree] = save(session, [root], **steps, patterns=["**/*.log"])
    listed = [file.path for file in list_files(session.restic, tree, is_recursive=True)]
    assert listed == ["", "/d", "/d/changed", "/d/new", "/d/old"]

    def fetch(name):
        part = tree.narrow(SavedTree(path=f"{root}/{name}", stored=""))
        return fetch_trees(session, [(part, session.work / "x")], ())[0]

    assert [fetch(f"d/{name}").read_text() for name in ("old", "changed")] == ["first", "second"]
    assert sorted(path.name for path in fetch("d").iterdir()) == ["changed", "new", "old"]
    with pytest.raises(Exception, match="the backup doesn't have"):
        fetch("d/gone")


def test_changes_are_also_tracked_for_a_single_file_source(session, tmp_path):
    file = Path(tmp_path, "app.db")
    file.write_text("first")
    steps = {"before_reading": list, "in_pause": lambda: file.write_text("third")}
    [tree] = save(session, [file], before_pause=lambda: file.write_text("second"), **steps)
    assert fetch_trees(session, [(tree, session.work / "x")], ())[0].read_text() == "second"


def test_hard_links_stay_together_when_a_directory_is_renamed(session, tmp_path):
    root = tmp_path / "tree"
    write_files(root, {"loading/film": "text"})
    (root / "film").hardlink_to(root / "loading/film")
    steps = {"before_reading": list, "in_pause": list}
    [tree] = save(
        session, [root], before_pause=lambda: (root / "loading").rename(root / "done"), **steps
    )
    [place] = fetch_trees(session, [(tree, session.work / "x")], ())
    assert (place / "film").samefile(place / "done/film")


def test_an_advance_copy_is_dropped_to_free_space_for_an_earlier_group(
    session, tmp_path, monkeypatch
):
    write_files(tmp_path, {"early/small": "text", "late/d/large": "x" * 400_000})
    measures = []

    def measure_spare(_reserve):
        measures.append(scan_tree(str(session.work)).disk_bytes)
        return 1_000_000 - measures[-1]

    def grow():
        write_files(tmp_path, {"early/new": "x" * 700_000})

    monkeypatch.setattr(DiskReserve, "measure_spare_bytes", measure_spare)
    steps = {"before_reading": grow, "before_pause": list, "in_pause": list}
    trees = save(session, [tmp_path / "early", tmp_path / "late"], **steps, are_apart=True)
    assert 400_000 < measures[2] < 500_000  # the large file was copied during the first reading
    assert all(tree.changes for tree in trees)  # so neither was read during its pause
