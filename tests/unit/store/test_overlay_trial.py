"""What a daemon that was killed during the trial leaves is in nobody's way."""

from sampan.store import overlay_trial


def test_the_mount_of_a_broken_off_trial_goes_before_its_folder(store, monkeypatch):
    root = store.snapshots.stage().path.parents[1]
    left, other = root / "trial-x", root / "other"
    for path in (left / "t", other):
        path.mkdir(parents=True)
    ended = []
    monkeypatch.setattr(
        overlay_trial, "unmount_below", lambda path: ended.append((path, path.exists()))
    )
    store.snapshots.clean()
    assert ended == [(left, True)]
    assert not left.exists()
    assert not other.exists()
