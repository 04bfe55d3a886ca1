from operator import attrgetter

from sampan.volumes.directories import compute_tree_signature

SIZE = attrgetter("st_size")


def test_a_signature_changes_with_any_name_or_metadata_in_the_tree(tmp_path):
    (tmp_path / "deep").mkdir()
    file = tmp_path / "deep/file"
    seen = set()
    for change in (file.touch, lambda: file.write_text("x"), lambda: file.rename(f"{file}2")):
        change()
        assert (
            compute_tree_signature(tmp_path, SIZE)
            == compute_tree_signature(tmp_path, SIZE)
            not in seen
        )
        seen.add(compute_tree_signature(tmp_path, SIZE))
    assert compute_tree_signature(file, SIZE) is None
