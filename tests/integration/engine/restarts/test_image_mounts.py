"""`--mount type=image`: another image's files inside a container."""

import signal
from operator import itemgetter

import pytest

from support.tarballs import make_tar, symlink


@pytest.fixture(autouse=True)
def given(engine):
    files = dict.fromkeys(("etc/greeting", "deep/er/file"), b"hello\n")
    engine.docker("import", "-", "given", stdin=make_tar(files, [symlink("out", "/etc")]))
    yield
    engine.docker("rmi", "-f", "given", check=False)


def test_image_mount_files_are_visible_and_read_only(engine):
    mount = "type=image,source=given,target=/x"
    assert engine.run_script("cat /x/etc/greeting", "--mount", mount).stdout == "hello\n"
    refused = engine.run_script("echo > /x/etc/greeting", "--mount", mount, check=False)
    assert "Read-only file system" in refused.stderr
    below = f"{mount},image-subpath=deep/er"
    assert engine.run_script("ls /x", "--mount", below).stdout == "file\n"
    outside = engine.run_script("ls /x", "--mount", f"{mount},image-subpath=out", check=False)
    assert "it resolves outside" in outside.stderr
    missing = engine.run_script("ls", "--mount", f"{mount},image-subpath=nosuch", check=False)
    assert "cannot access path" in missing.stderr
    given = ("--mount", "type=image,source=nosuch,target=/x")
    unknown = engine.docker("create", "--pull=never", *given, "busybox", check=False)
    assert "No such image: nosuch:latest" in unknown.stderr
    assert not list((engine.home / "exec" / "images").iterdir())


def test_the_image_is_retained_while_a_container_mounts_it(engine):
    engine.start_idle("cc", "--mount", "type=image,source=given,target=/x")
    (mount,) = engine.inspect("cc")["Mounts"]
    assert itemgetter("Type", "Name", "Destination", "RW")(mount) == ("image", "given", "/x", False)
    assert engine.docker("volume", "ls", "-q").stdout == ""
    refused = engine.docker("rmi", "given", check=False)
    assert "conflict" in refused.stderr
    engine.restart()
    engine.docker("stop", "-t", "0", "cc")
    engine.docker("rmi", "-f", "given")
    engine.docker("image", "prune", "-f")
    engine.docker("start", "cc")
    assert engine.docker("exec", "cc", "cat", "/x/etc/greeting").stdout == "hello\n"
    engine.docker("rm", "-f", "cc")
    engine.docker("image", "prune", "-f")
    layers = {path.name for path in (engine.home / "data" / "snapshots").iterdir()} - {"empty"}
    assert len(layers) == 1, "busybox's"


def test_a_container_starts_after_the_exec_root_has_changed(engine):
    mount = "--mount=type=image,source=given,target=/x"
    engine.docker("create", "--name", "moved", mount, "busybox", "cat", "/x/etc/greeting")
    options = engine.options
    engine.options = (*options, "--exec-root", str(engine.home / "other-exec"))
    try:
        engine.restart(signal.SIGTERM)
        assert engine.docker("start", "-a", "moved").stdout == "hello\n"
    finally:
        engine.docker("rm", "-f", "moved")
        engine.options = options
        engine.restart(signal.SIGTERM)
