from sampan.linux.cgroup_stats import read_stats, read_usage
from sampan.linux.cgroups import CgroupLayout, CgroupVersion


def operations(layout):
    entries = read_stats(layout, "/a").io_bytes
    return [(entry.major, entry.minor, entry.operation, entry.value) for entry in entries]


def test_read_and_write_op_names_match_dockerd_for_each_cgroup_version(tmp_path):
    group = tmp_path / "a"
    group.mkdir()
    (group / "io.stat").write_text("8:0 rbytes=5 wbytes=6 rios=1 wios=2 dbytes=0 dios=0\n")
    (group / "blkio.throttle.io_service_bytes_recursive").write_text(
        "8:0 Read 5\n8:0 Write 6\nTotal 11\n"
    )
    v2 = CgroupLayout(CgroupVersion.V2, {}, tmp_path)
    v1 = CgroupLayout(CgroupVersion.V1, {"blkio": tmp_path}, None)
    assert operations(v2) == [(8, 0, "read", 5), (8, 0, "write", 6)]
    assert operations(v1) == [(8, 0, "Read", 5), (8, 0, "Write", 6)]


def test_the_usage_of_version_2_leaves_out_the_idle_page_cache(tmp_path):
    layout = CgroupLayout(CgroupVersion.V2, {}, tmp_path)
    (tmp_path / "cpu.stat").write_text("usage_usec 7\nuser_usec 5\n")
    assert read_usage(layout, "/") == (7000, 0)  # no memory controller, as on a Raspberry Pi
    (tmp_path / "memory.current").write_text("900\n")
    (tmp_path / "memory.stat").write_text("anon 500\ninactive_anon 1\ninactive_file 300\n")
    assert read_usage(layout, "/") == (7000, 600)
