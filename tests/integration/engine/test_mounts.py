"""Mounts in all their spellings, through the real docker CLI and our own."""

import subprocess
from contextlib import contextmanager

import pytest

from integration.engine.scenes import refuse
from integration.harness import BUSYBOX


@pytest.fixture
def volume(cleaned):
    """Return the name for a volume, which is removed afterwards."""
    return "vv"


@pytest.fixture
def filled(engine, volume):
    """A volume with a/b/file, and links that lead out of it."""
    script = "mkdir -p /v/a/b; echo inner > /v/a/b/file; ln -s /etc /v/out; ln -s ../../.. /v/up"
    engine.run_script(script, "-v", f"{volume}:/v")
    return volume


def mounted(volume, subpath):
    return f"type=volume,src={volume},dst=/m,volume-subpath={subpath}"


def test_subpath_of_a_volume_is_all_that_is_seen(cli, filled):
    words = ("run", "--rm", "--mount", mounted(filled, "a"), BUSYBOX)
    assert cli(*words, "find", "/m").stdout.split() == ["/m", "/m/b", "/m/b/file"]
    words = ("run", "--rm", "--mount", mounted(filled, "a/b/file"), BUSYBOX)
    assert cli(*words, "cat", "/m").stdout == "inner\n"


def test_an_empty_directory_of_a_volume_is_filled_from_the_image(engine, filled):
    engine.docker("run", "--rm", "-v", f"{filled}:/v", BUSYBOX, "mkdir", "/v/new")
    mount = f"type=volume,src={filled},dst=/etc,volume-subpath=new"
    engine.docker("run", "--rm", "--mount", mount, BUSYBOX, "true")
    seen = engine.docker("run", "--rm", "-v", f"{filled}:/v", BUSYBOX, "ls", "/v", "/v/new").stdout
    assert "passwd" in seen.split()
    assert seen.split().count("passwd") == 1


def test_subpaths_that_are_unusable_or_leave_their_volume_are_refused(cli, filled):
    def run(subpath):
        return cli("run", "--rm", "--mount", mounted(filled, subpath), BUSYBOX, check=False)

    for done in map(run, ("out", "up", "out/passwd")):
        assert done.returncode != 0
        assert "it resolves outside" in done.stderr
    relative = "subpath must be a relative path within the volume"
    messages = {"nosuch": "cannot access path", "/a": relative, "../x": relative}
    for subpath, message in messages.items():
        done = run(subpath)
        assert done.returncode in {125, 127}  # 127 for whatever has "no such file" in its text
        assert message in done.stderr


@pytest.mark.parametrize("mode", ["z", "Z", "ro,z", "rw,Z"])
def test_relabelling_is_accepted_and_does_nothing(cli, engine, tmp_path, mode):
    (tmp_path / "file").write_text("here")
    words = ("run", "--name", "cc", "-v", f"{tmp_path}:/m:{mode}", BUSYBOX)
    assert cli(*words, "cat", "/m/file").stdout == "here"
    (mount,) = engine.inspect("cc")["Mounts"]
    assert (mount["Mode"], mount["RW"]) == (mode, "ro" not in mode)


@contextmanager
def tmpfs(path, propagation):
    """Mount a tmpfs that has the folder sub."""
    path.mkdir(exist_ok=True)
    subprocess.run(["mount", "-t", "tmpfs", "t", path], check=True)
    try:
        subprocess.run(["mount", f"--make-{propagation}", path], check=True)
        (path / "sub").mkdir()
        yield path
    finally:
        subprocess.run(["umount", "-R", "-l", path], check=True)


@pytest.mark.parametrize(
    ("flag", "seen"),
    [
        ("-v {0}:/m", False),
        ("-v {0}:/m:rprivate", False),
        ("-v {0}:/m:rslave", True),
        ("-v {0}:/m:slave", True),
        ("-v {0}:/m:shared", True),
        ("--mount type=bind,src={0},dst=/m,bind-propagation=rslave", True),
        ("--mount type=bind,src={0},dst=/m,bind-propagation=rprivate", False),
    ],
)
def test_propagation_decides_whether_later_mounts_are_seen(cli, engine, tmp_path, flag, seen):
    with tmpfs(tmp_path / "shared", "shared") as source:
        option, value = flag.format(source).split(" ")
        name = cli("run", "-d", option, value, BUSYBOX, "top").stdout.strip()
        subprocess.run(["mount", "-t", "tmpfs", "later", source / "sub"], check=True)
        (source / "sub" / "file").touch()
        output = engine.docker("exec", name, "ls", "/m/sub").stdout
        assert output == ("file\n" if seen else "")
        engine.docker("rm", "-f", name)


def test_shared_mounts_carry_the_containers_mounts_to_the_host(cli, tmp_path):
    with tmpfs(tmp_path / "shared", "shared") as source:
        script = "mount -t tmpfs inner /m/sub && touch /m/sub/file && sleep 0.3; ls /m/sub"
        words = ("run", "--rm", "--privileged", "-v", f"{source}:/m:rshared", BUSYBOX)
        assert cli(*words, "sh", "-c", script).stdout == "file\n"
        assert (source / "sub" / "file").exists()


@pytest.mark.parametrize("mode", ["rshared", "rslave", "slave"])
def test_propagation_from_a_private_mount_is_refused(cli, tmp_path, mode):
    kind = "shared mount" if mode == "rshared" else "shared or slave mount"
    with tmpfs(tmp_path / "private", "private") as source:
        said = refuse(cli, "run", "--rm", "-v", f"{source}/sub:/m:{mode}", BUSYBOX, status=125)
        assert f"path {source}/sub is mounted on {source} but it is not a {kind}" in said


def test_missing_source_is_made_by_v_and_refused_by_mount(cli, tmp_path):
    made = tmp_path / "made" / "deep"
    missing = tmp_path / "missing"
    cli("run", "--rm", "-v", f"{made}:/m", BUSYBOX, "touch", "/m/file")
    assert (made / "file").exists()
    words = ("--mount", f"type=bind,src={missing},dst=/m", BUSYBOX)
    done = cli("create", *words, check=False)
    assert done.returncode != 0
    text = f'invalid mount config for type "bind": bind source path does not exist: {missing}'
    assert text in done.stderr
    assert "or use -v, which creates the directory" in done.stderr
    assert not missing.exists()


@pytest.mark.parametrize("words", [("-v", "{}:/f:ro"), ("--mount", "type=bind,src={},dst=/f,ro")])
def test_one_file_is_bound_read_only(cli, tmp_path, words):
    file = tmp_path / "file"
    file.write_text("there\n")
    option, value = words
    script = "cat /f; echo > /f"
    mount = (option, value.format(file))
    result = cli("run", "--rm", *mount, BUSYBOX, "sh", "-c", script, check=False)
    assert (result.returncode, result.stdout) == (1, "there\n")
    assert "Read-only file system" in result.stderr


@pytest.fixture
def nested(tmp_path):
    """A mount with another one at sub, which has a file."""
    with tmpfs(tmp_path / "top", "private") as top, tmpfs(top / "sub", "private") as below:
        (below / "file").touch()
        yield top


@pytest.mark.parametrize(
    ("option", "writable"), [("readonly", False), ("readonly,bind-recursive=writable", True)]
)
def test_read_only_binds_are_recursively_read_only(cli, nested, option, writable):
    mount = f"type=bind,src={nested},dst=/m,{option}"
    words = ("run", "--rm", "--mount", mount, BUSYBOX, "sh", "-c")
    assert cli(*words, "touch /m/x", check=False).returncode != 0
    done = cli(*words, "touch /m/sub/x", check=False)
    assert (done.returncode == 0) is writable, done.stderr


def test_for_old_clients_a_read_only_bind_is_not_recursive(engine, nested, monkeypatch):
    monkeypatch.setenv("DOCKER_API_VERSION", "1.43")
    words = ("run", "--rm", "-v", f"{nested}:/m:ro", BUSYBOX, "sh", "-c")
    assert engine.docker(*words, "touch /m/x", check=False).returncode != 0
    engine.docker(*words, "touch /m/sub/x")


def test_non_recursive_binds_exclude_submounts(cli, nested):
    mount = f"type=bind,src={nested},dst=/m,bind-recursive=disabled"
    assert cli("run", "--rm", "--mount", mount, BUSYBOX, "ls", "/m/sub").stdout == ""
    words = ("run", "--rm", "-v", f"{nested}:/m", BUSYBOX, "ls", "/m/sub")
    assert "file" in cli(*words).stdout.split()


def device_volume(engine, name, device):
    words = ("--opt", "type=none", "--opt", "o=bind", "--opt", f"device={device}")
    engine.docker("volume", "create", *words, name)


def test_a_directory_behind_a_volume_is_filled_from_the_image(engine, volume, tmp_path):
    """The usual way to get an image's files into a directory of the host."""
    device_volume(engine, volume, tmp_path)
    engine.docker("run", "--rm", "-v", f"{volume}:/bin", BUSYBOX, "touch", "/bin/more")
    assert {"sh", "more"} <= {path.name for path in tmp_path.iterdir()}
    engine.docker("volume", "rm", volume)
    assert (tmp_path / "sh").exists()


def test_a_volume_cannot_be_mounted_over_a_file(engine, volume):
    done = engine.docker("create", "-v", f"{volume}:/etc/passwd", BUSYBOX, check=False)
    assert "cannot mount volume over existing file, file exists /etc/passwd" in done.stderr


def test_a_missing_device_is_reported_with_its_volume(engine, volume, tmp_path):
    device_volume(engine, volume, tmp_path / "missing")
    done = engine.docker("run", "--rm", "-v", f"{volume}:/m", BUSYBOX, "true", check=False)
    assert f"{volume}/_data': failed to mount local volume: mount {tmp_path}/missing" in done.stderr
    assert "no such file or directory" in done.stderr
