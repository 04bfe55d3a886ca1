import json

from sampan.runtime.monitor import exitfile


def test_the_first_record_wins(tmp_path):
    first = {"code": 3, "exited_ns": 100, "oom_killed": True}
    exitfile.write(str(tmp_path), first)
    exitfile.write(str(tmp_path), {"code": 137, "exited_ns": 200, "oom_killed": False})
    assert [path.name for path in tmp_path.iterdir()] == [exitfile.EXIT_FILE_NAME]
    assert json.loads((tmp_path / exitfile.EXIT_FILE_NAME).read_text()) == first
