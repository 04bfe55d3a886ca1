import json

from sampan.runtime.exec_task import ensure_crun_root


def test_only_the_user_differs_from_the_stored_crun_config(tmp_path):
    kept = tmp_path / "crun" / "c1"
    kept.mkdir(parents=True)
    config = {"process": {"user": {"uid": 0, "gid": 0}}, "linux": {"seccomp": {}}}
    (kept / "config.json").write_text(json.dumps(config))
    (kept / "status").write_text("{}")
    (kept / "seccomp.bpf").write_bytes(b"filter")
    state = tmp_path / "state"
    state.mkdir()

    root = ensure_crun_root(state, kept, 1000)

    copied = {file.name for file in (root / "c1").iterdir()}
    assert copied == {"config.json", "status", "seccomp.bpf"}
    assert (root / "c1" / "seccomp.bpf").read_bytes() == b"filter"
    config["process"]["user"]["uid"] = 1000
    assert json.loads((root / "c1" / "config.json").read_text()) == config
    assert ensure_crun_root(state, kept, 1000) == root
    assert [path.name for path in state.iterdir()] == ["owner-1000"]
