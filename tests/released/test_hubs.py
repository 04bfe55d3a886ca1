"""A released hub gets accounts and images and is killed; today's serves them."""

import signal
import subprocess

import pytest

from integration.hub import hubs
from released.versions import RELEASES, find_program, mark_older_as_slow
from support.programs import program
from support.tarballs import make_tar


def copy(source, target, *flags):
    command = [program("skopeo"), "--insecure-policy", "copy", "-q", *flags, source, target]
    command += ["--src-tls-verify=false", "--dest-tls-verify=false"]
    return subprocess.run(command, capture_output=True, text=True, check=False)


@pytest.mark.parametrize("commit", mark_older_as_slow(RELEASES))
def test_hub_accounts_and_images_survive_an_upgrade(commit, tmp_path, monkeypatch):
    (tmp_path / "layer.tar").write_bytes(make_tar({"file": b"kept"}))
    hub = hubs.Hub(tmp_path / "hub", "--log-level", "info")
    image = f"docker://{hub.address}/captain/app:1"
    account = "captain:pass-word-1"
    monkeypatch.setattr(hubs, "SAMPAN", find_program(commit))
    with hub:
        added = hub.sampan("user", "add", "--password-stdin", "captain", stdin="pass-word-1")
        assert added.returncode == 0, added.stderr
        layer = f"tarball:{tmp_path}/layer.tar"
        assert copy(layer, image, "--dest-creds", account).stderr == ""
        assert copy(image, f"dir:{tmp_path}/before", "--src-creds", account).stderr == ""
        was_public = copy(image, f"dir:{tmp_path}/anonymous").returncode == 0

        hub.stop(signal.SIGKILL)
        monkeypatch.undo()
        hub.start()
        assert copy(image, f"dir:{tmp_path}/after", "--src-creds", account).stderr == ""
        before, after = (
            {file.name: file.read_bytes() for file in (tmp_path / name).iterdir()}
            for name in ("before", "after")
        )
        assert before == after
        assert (copy(image, f"dir:{tmp_path}/anonymous").returncode == 0) == was_public
        assert copy(layer, image, "--dest-creds", "captain:wrong").returncode != 0
        assert copy(layer, f"{image}0", "--dest-creds", account).stderr == ""
