from sampan.linux import idmap
from sampan.linux.idmap import IdMap, IdRange

TWO = (IdRange(0, 100000, 1000), IdRange(1000, 300000, 64536))
IDS = IdMap(TWO, (IdRange(0, 200000, 65536),))


def test_owners_are_translated_both_ways_over_several_ranges():
    assert IDS.root == (100000, 200000)
    assert IDS.to_host(1001, 5) == (300001, 200005)
    assert IDS.to_namespace(300001, 200005) == (1001, 5)


def test_an_unmapped_id_becomes_nobody():
    assert IDS.to_namespace(0, 0) == (65534, 65534)
    assert IDS.to_host(70000, 70000) == (65534, 65534)


def test_groups_are_counted_up_to_the_first_gap():
    assert IDS.last_gid == 65535
    assert IdMap(TWO, (IdRange(0, 5, 10), IdRange(20, 50, 10))).last_gid == 9


def test_the_id_map_of_a_process_is_read(tmp_path):
    (tmp_path / "7").mkdir()
    (tmp_path / "7/uid_map").write_text(idmap.format_ranges(IDS.uids))
    (tmp_path / "7/gid_map").write_text("         0     200000      65536\n")
    assert idmap.read(7, tmp_path) == IDS


def test_a_process_without_a_user_namespace_has_no_id_map(tmp_path):
    (tmp_path / "7").mkdir()
    for kind in ("uid", "gid"):
        (tmp_path / f"7/{kind}_map").write_text("         0          0 4294967295\n")
    assert idmap.read(7, tmp_path) is None
