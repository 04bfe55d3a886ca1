"""Repositories that their owner has copied, tagged or thinned out with restic itself."""

import base64
import hashlib
import json

from integration.backup.scenes import list_backups, make_repository, run_restic, seal
from integration.harness import BUSYBOX


def rewrite_image(repository):
    """Give the image's snapshot other files, as `rewrite --forget` does. restic 0.14 lacks it."""
    (image,) = json.loads(run_restic(repository, "snapshots", "--json", "--tag", "sampan=image"))
    (index,) = json.loads(run_restic(repository, "snapshots", "--json", "--tag", "sampan=index"))
    text = json.dumps(image | {"original": image["id"], "tree": index["tree"]}).encode()
    master = json.loads(run_restic(repository, "cat", "masterkey"))
    keys = master["encrypt"], master["mac"]["k"], master["mac"]["r"]
    sealed = seal(text, b"".join(map(base64.b64decode, keys)))
    (repository / "snapshots" / hashlib.sha256(sealed).hexdigest()).write_bytes(sealed)
    (repository / "snapshots" / image["id"]).unlink()


def test_a_copied_backup_restores_and_is_kept_and_a_missing_part_is_reported(engine, tmp_path):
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


def test_a_rewritten_part_is_reported_and_the_next_backup_does_not_use_it(engine, tmp_path):
    engine.sampan("create", BUSYBOX, "true")
    engine.sampan("backup")
    rewrite_image(tmp_path / "repository")
    output = engine.sampan("backup", "--keep", "last=2")
    assert [backup["Problems"] for backup in list_backups(engine)] == [0, 1]
    assert "Saving image" in output.stdout + output.stderr
