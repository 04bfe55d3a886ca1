"""Repositories that their owner has copied, tagged or thinned out with restic itself."""

import json

from integration.backup.scenes import list_backups, make_repository, run_restic


def test_a_copy_restores_and_is_kept_and_a_lost_part_shows(engine, tmp_path):
    engine.run_script("echo paid >/d/invoice", "-vbooks:/d")
    engine.sampan("backup")
    (first,) = list_backups(engine)
    copy, _, key = make_repository(tmp_path / "second")
    run_restic(copy, "copy", "--from-repo", tmp_path / "repository", "--from-password-file", key)
    run_restic(copy, "tag", "--add", "moved")
    copied = json.loads(run_restic(copy, "snapshots", "--json", "--tag", "sampan=files"))

    engine.run_script("rm /d/invoice; touch /d/other", "-vbooks:/d")
    engine.sampan("backup", "--to", copy, "--keep", "last=2")
    engine.sampan("restore", "--backup", first["ID"], "books:invoice", "--as", tmp_path / "back")
    assert (tmp_path / "back").read_text() == "paid\n"
    assert [backup["Problems"] for backup in list_backups(engine)] == [0, 0]

    run_restic(copy, "forget", copied[0]["id"])
    assert [backup["Problems"] for backup in list_backups(engine)] == [0, 1]
