"""`cp` as people type it: directories with a slash, whole containers, volumes of read-only ones."""

import io
import tarfile
from pathlib import Path

import pytest

from integration.harness import BUSYBOX
from support.tarballs import make_tar


@pytest.fixture
def running(engine, cleaned):
    engine.start_idle("cc", "-v", "/vol", "--tmpfs", "/srv", "--read-only")
    script = "mkdir -p /srv/in; echo one > /srv/in/file; ln -s /srv/in /srv/link"
    engine.docker("exec", "cc", "sh", "-c", script)
    return "cc"


def test_a_directory_is_copied_under_the_new_name(cli, running, tmp_path):
    for number, path in enumerate(("/srv/in", "/srv/in/", "/srv/in/.", "/srv/link/")):
        cli("cp", f"{running}:{path}", tmp_path / str(number))
        assert (tmp_path / f"{number}/file").read_text() == "one\n"


def test_an_archive_is_named_after_the_path_unless_that_ends_in_a_dot(engine, running):
    named = {"/srv/in/": "in", "/srv/link/": "link", "/": "/"}
    for path, name in (named | dict.fromkeys(("./", "/./", "/srv/./"), ".")).items():
        _, got = engine.request("GET", f"/containers/{running}/archive?path={path}")
        with tarfile.open(fileobj=io.BytesIO(got)) as archive:
            assert (archive.getnames()[0] or "/") == name, path


def test_a_running_container_is_copied_whole_without_the_kernels_files(cli, running, tmp_path):
    cli("cp", f"{running}:/", tmp_path / "all")
    assert (tmp_path / "all/srv/in/file").read_text() == "one\n"
    assert (tmp_path / "all/bin/busybox").exists()
    for name in ("proc", "sys", "dev"):
        assert list((tmp_path / "all" / name).iterdir()) == []


def test_kernel_files_cannot_be_copied_but_shared_memory_files_can(cli, running, tmp_path):
    refused = cli("cp", f"{running}:/proc/version", tmp_path / "version", check=False)
    assert "Could not find the file /proc/version in container" in refused.stderr
    cli("exec", running, "ln", "-s", "/proc/mounts", "/srv/mtab")
    cli("cp", f"{running}:/srv/mtab", tmp_path / "mtab")
    assert (tmp_path / "mtab").readlink() == Path("/proc/mounts")
    cli("cp", f"{running}:/proc", tmp_path / "proc")
    assert list((tmp_path / "proc").iterdir()) == []
    cli("exec", running, "touch", "/dev/shm/mine")
    cli("cp", f"{running}:/dev/shm", tmp_path / "shm")
    assert [path.name for path in (tmp_path / "shm").iterdir()] == ["mine"]


def test_a_read_only_container_accepts_files_only_in_its_volumes(cli, running, tmp_path):
    (tmp_path / "file").write_text("two")
    cli("cp", tmp_path / "file", f"{running}:/vol")
    assert cli("exec", running, "cat", "/vol/file").stdout == "two"
    for path, said in (
        ("/bin", "container rootfs is marked read-only"),
        ("/nosuch/file", "Could not find the file /nosuch in container"),
        ("/etc/passwd/file", "extraction point is not a directory"),
    ):
        assert said in cli("cp", tmp_path / "file", f"{running}:{path}", check=False).stderr


def test_a_file_requested_as_a_directory_is_refused(cli, running, tmp_path):
    refused = cli("cp", f"{running}:/etc/passwd/", tmp_path / "x", check=False)
    assert "lstat /etc/passwd/: not a directory" in refused.stderr


def test_the_network_files_of_a_run_can_be_read_after_it(cli, tmp_path):
    cli("run", "--name", "cc", "--dns", "192.0.2.1", "--add-host", "other:192.0.2.2", BUSYBOX)
    for file, text in (("resolv.conf", "nameserver 192.0.2.1"), ("hosts", "192.0.2.2\tother")):
        cli("cp", f"cc:/etc/{file}", tmp_path / file)
        assert text in (tmp_path / file).read_text()
    (tmp_path / "hosts").write_text("mine")
    cli("cp", tmp_path / "hosts", "cc:/etc/hosts")  # what the next start replaces
    cli("cp", "cc:/etc/hosts", tmp_path / "again")
    assert "other" in (tmp_path / "again").read_text()


def test_etc_exists_even_if_the_image_does_not_have_it(cli, engine, tmp_path):
    (tmp_path / "file").write_text("two")
    engine.docker("import", "-", "bare", stdin=make_tar({"only": b"two"}))
    engine.docker("create", "--name", "cc", "bare", "true")
    cli("cp", tmp_path / "file", "cc:/etc/file")
    cli("cp", "cc:/etc", tmp_path / "etc")
    assert (tmp_path / "etc/file").read_text() == "two"
    engine.docker("rm", "cc")
    engine.docker("rmi", "bare")


def test_the_working_directory_exists_before_the_first_start(cli, engine, tmp_path):
    (tmp_path / "file").write_text("two")
    engine.docker("create", "--name", "cc", "-w", "/new/dir", BUSYBOX)
    cli("cp", tmp_path / "file", "cc:/new/dir")
    cli("cp", "cc:/new/dir", tmp_path / "dir")
    assert (tmp_path / "dir/file").read_text() == "two"
    refused = engine.docker("create", "-w", "/bin/busybox", BUSYBOX, check=False)
    assert "Cannot mkdir: /bin/busybox is not a directory" in refused.stderr
