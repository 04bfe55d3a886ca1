"""Names, links and layers that would lead out of a container: what hostile ones try with `cp`,
volumes and images. Hostile parts are written in busybox's shell.
"""

import subprocess
import tarfile
from pathlib import Path

import pytest

from integration.engine.scenes import start_script
from integration.harness import eventually
from integration.scripted_registry import layer_tar
from support.tarballs import bare, make_tar, symlink

pytestmark = pytest.mark.usefixtures("cleaned")

SWAPS = 60  # of a race: each try a fresh chance


def start_swapping(engine, path, target, *flags, first="true"):
    """Start a container that makes `path` a directory and a link to `target` by turns."""
    swap = f"mv {path} {path}.away; ln -s {target} {path}; rm {path}; mv {path}.away {path}"
    script = f"mkdir -p {path}; {first}; while :; do {swap}; done"
    start_script(engine.docker, "hostile", script, *flags)


def test_cp_in_and_out_cannot_escape_a_tree_whose_symlinks_change(engine, tmp_path):
    """CVE-2018-15664."""
    outside = tmp_path / "outside"
    outside.mkdir()
    (outside / "secret").write_text("the host's")
    start_swapping(engine, "/srv/spot", f"{'/..' * 12}{outside}")
    sent = layer_tar({"secret": b"from the client"})
    spot = "/containers/hostile/archive?path=/srv/spot"  # no client: more tries meet the moment
    for _ in range(SWAPS):
        assert b"the host's" not in engine.request("GET", f"{spot}/secret")[1]
    statuses = {engine.request("PUT", spot, sent)[0] for _ in range(SWAPS)}
    # On a busy host, the container may not be scheduled at all during those requests.
    eventually(lambda: 200 in statuses or engine.request("PUT", spot, sent)[0] == 200)
    assert (outside / "secret").read_text() == "the host's"
    assert [path.name for path in outside.iterdir()] == ["secret"]


def test_cp_of_a_stopped_container_cannot_be_redirected_through_a_shared_volume(engine, tmp_path):
    """The mount point of the second volume lies in the first, which a running container changes."""
    outside = tmp_path / "outside"
    (outside / "sub").mkdir(parents=True)
    engine.docker("run", "--rm", "-v", "second:/s", "busybox", "touch", "/s/mark")
    start_swapping(engine, "/v/spot", outside, "-v", "shared:/v", first="mkdir /v/spot/sub")
    mounts = ("-v", "shared:/data", "-v", "second:/data/spot/sub")
    engine.docker("create", "--name", "victim", *mounts, "busybox", "true")
    for _ in range(SWAPS // 2):
        engine.request("GET", "/containers/victim/archive?path=/data/spot/sub")
        assert list((outside / "sub").iterdir()) == []
        assert str(outside) not in Path("/proc/self/mountinfo").read_text()


def test_nothing_of_a_container_is_loaded_by_the_daemon(engine, tmp_path):
    """CVE-2019-14271: name service libraries of the container in a process of the host."""
    engine.start_idle("cc")
    for folder in ("lib", "lib/x86_64-linux-gnu", "usr/lib/x86_64-linux-gnu"):
        for name in ("libnss_files.so.2", "libnss_evil.so.2"):
            target = tmp_path / folder / name
            target.parent.mkdir(parents=True, exist_ok=True)
            target.write_bytes(b"\x7fELF evil")
    (tmp_path / "etc").mkdir()
    (tmp_path / "etc/nsswitch.conf").write_text("passwd: evil\ngroup: evil\n")
    engine.docker("cp", f"{tmp_path}/.", "cc:/")
    engine.docker("cp", "cc:/etc/passwd", "-")
    engine.docker("exec", "-u", "daemon:tty", "cc", "true")
    maps = Path(f"/proc/{engine.process.pid}/maps").read_text()
    assert "evil" not in maps
    mapped = {line.split()[-1] for line in maps.splitlines() if str(engine.home) in line}
    assert all("/sampan.db" in path for path in mapped), mapped


@pytest.mark.parametrize("name", ["../x", "..", ".", "a/../b", "x\\y", "%2e%2e"])
def test_volume_names_are_not_treated_as_paths(engine, name):
    done = engine.docker("volume", "create", name, check=False)
    assert done.returncode != 0
    assert "includes invalid characters" in done.stderr or "too short" in done.stderr
    for host in (
        {"Binds": [f"{name}:/v"]},
        {"Mounts": [{"Type": "volume", "Source": name, "Target": "/v"}]},
    ):
        body = {"Image": "busybox", "HostConfig": host}
        assert b'"message"' in engine.request("POST", "/v1.45/containers/create", body)[1]
    assert engine.docker("volume", "ls", "-q").stdout == ""
    assert engine.docker("volume", "rm", name, check=False).returncode != 0


def test_a_subpath_that_becomes_a_symlink_is_not_followed_to_the_host(engine, tmp_path):
    (tmp_path / "secret").touch()
    start_swapping(engine, "/v/sub", tmp_path, "-v", "shared:/v", first="touch /v/sub/own")
    mount = "type=volume,src=shared,dst=/data,volume-subpath=sub"
    seen = []
    while len(seen) < SWAPS // 3 or "own\n" not in seen:  # most tries meet the link or nothing
        done = engine.docker("run", "--mount", mount, "busybox", "ls", "/data", check=False)
        assert "secret" not in done.stdout
        seen.append(done.stdout)
        assert len(seen) < SWAPS * 3, done.stderr


def test_filling_a_volume_in_use_writes_nothing_to_the_host(engine, tmp_path):
    outside = tmp_path
    files = {f"data/f{number:03}": b"from the image" for number in range(200)}
    engine.docker("import", "-c", "CMD x", "-", "filler", stdin=layer_tar(files))
    for attempt in range(4):
        volume = f"fresh{attempt}"
        planting = f"while :; do ln -s {outside}/f150 /v/f150 2>/dev/null && sleep 9; done"
        start_script(engine.docker, volume, planting, "-v", f"{volume}:/v")
        engine.docker("create", "-v", f"{volume}:/data", "filler")
        assert list(outside.iterdir()) == []
    engine.remove_containers()
    engine.docker("rmi", "-f", "filler")


def test_other_host_users_cannot_access_container_files(engine):
    """CVE-2021-41091: setuid programs of images, within reach of everybody."""
    engine.start_idle("cc")
    engine.home.chmod(0o755)
    identifier = engine.inspect("cc")["Id"]
    engine.docker("volume", "create", "private")
    volume = engine.docker("volume", "inspect", "-f", "{{.Mountpoint}}", "private").stdout.strip()
    nobody = {"user": 65534, "group": 65534, "extra_groups": []}
    for path in (engine.home / "exec/rootfs" / identifier / "bin/busybox", volume):
        assert Path(path).exists()
        tried = subprocess.run(["test", "-e", path], **nobody, check=False)
        assert tried.returncode == 1, path


def test_hostile_layers_stay_in_their_root(engine, tmp_path):
    members = [symlink("etc", str(tmp_path)), bare(f"etc/../../../../../../../../{tmp_path}/owned")]
    engine.docker("import", "-", "evil", stdin=make_tar(members=members))
    container = engine.docker("create", "evil", "x").stdout.strip()
    engine.docker("export", "-o", tmp_path / "out.tar", container)
    with tarfile.open(tmp_path / "out.tar") as archive:
        assert str(tmp_path / "owned").lstrip("/") in archive.getnames()  # as dockerd does it
    assert [path.name for path in tmp_path.iterdir()] == ["out.tar"]
    engine.docker("rm", container)
    engine.docker("rmi", "-f", "evil")
