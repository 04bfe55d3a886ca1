"""The trash: `docker` removes things, `sampan` brings them back."""

import shutil
import subprocess
import time

from bench.reliability.undo import describe_tree, fill_tree
from integration.engine.scenes import SLEEPER, refuse, write_project
from integration.harness import BUSYBOX
from integration.killing import check_whole, wait_until
from integration.small_disk import MIB, engine_on_small_disk


def list_trash(engine):
    return engine.sampan("trash", "ls", "--format", "{{.Type}} {{.Name}}").stdout.splitlines()


def make_volume(engine, name, size_bytes=0):
    engine.call("POST", "/volumes/create", {"Name": name})
    data = engine.home / "data/volumes" / name / "_data"
    (data / "content").write_bytes(b"x" * size_bytes)
    return data


def test_a_volume_comes_back_identical(engine):
    engine.docker("volume", "create", "--label", "a=b", "data")
    data = engine.home / "data/volumes/data/_data"
    fill_tree(data)
    before = describe_tree(data), engine.docker("volume", "inspect", "data").stdout
    engine.docker("volume", "rm", "data")
    assert engine.docker("volume", "ls", "-q").stdout == ""
    assert engine.sampan("system", "df").stdout.splitlines()[-1].split()[:2] == ["Trash", "1"]
    assert engine.sampan("undo").stdout == "Restored volume data\n"
    assert (describe_tree(data), engine.docker("volume", "inspect", "data").stdout) == before
    assert "nothing to undo" in engine.sampan("undo", check=False).stderr


def test_a_container_comes_back_after_a_restart_with_layer_log_and_volume(engine):
    script = "echo ran; echo x >> /layer; echo y >> /v/file; cat /layer /v/file"
    engine.docker("run", "--name", "web", "-v", "/v", BUSYBOX, "sh", "-c", script)
    before = engine.docker("inspect", "web").stdout
    engine.docker("rm", "-v", "web")
    engine.restart()
    check_whole(engine)
    assert engine.docker("volume", "ls", "-q").stdout == ""
    engine.sampan("undo")
    assert engine.docker("inspect", "web").stdout == before
    assert engine.docker("logs", "web").stdout.split() == ["ran", "x", "y"]
    assert engine.docker("start", "-a", "web").stdout.split() == ["ran", "x", "x", "y", "y"]


def test_undo_brings_back_a_whole_project_and_nothing_older(engine, tmp_path):
    service = SLEEPER | {"volumes": ["db:/db"]}
    # an automatic subnet could go to another test's engine while the network is in the trash
    networks = {"default": {"ipam": {"config": [{"subnet": "10.221.0.0/24"}]}}}
    services = {"a": service, "b": service}
    compose = write_project(tmp_path, services, volumes={"db": {}}, networks=networks)
    make_volume(engine, "older")
    engine.docker("volume", "rm", "older")
    engine.sampan(*compose, "up", "-d")
    engine.docker("exec", "p-a-1", "touch", "/db/rows", "/layer")
    engine.sampan(*compose, "down", "-v", "-t", "0")
    assert len(engine.sampan("undo").stdout.splitlines()) == 4
    assert list_trash(engine) == ["volume older"]
    engine.sampan(*compose, "up", "-d")
    engine.docker("exec", "p-a-1", "sh", "-c", "ls /db/rows /layer && ping -c1 b")


def test_a_name_that_was_taken_again_needs_a_new_one(engine):
    make_volume(engine, "other")
    make_volume(engine, "data", 3)
    engine.docker("volume", "rm", "other", "data")
    data = make_volume(engine, "data", 5)
    assert "--as NAME" in refuse(engine.sampan, "undo")
    assert list_trash(engine) == ["volume data", "volume other"]
    assert engine.sampan("trash", "restore", "data", "--as", "../x", check=False).returncode == 1
    engine.sampan("trash", "restore", "data", "--as", "old")
    assert (data / "content").read_text() == "xxxxx"
    assert (data.parents[1] / "old/_data/content").read_text() == "xxx"


def test_a_container_brings_its_network_and_volume_along(engine):
    engine.docker("network", "create", "net")
    engine.docker("create", "--name", "web", "--network", "net", "-v", "data:/d", BUSYBOX, "true")
    subnet = ("network", "inspect", "-f", "{{(index .IPAM.Config 0).Subnet}}", "net")
    was = engine.docker(*subnet).stdout.strip()
    for words in (("rm", "web"), ("volume", "rm", "data"), ("network", "rm", "net")):
        engine.docker(*words)
    engine.docker("network", "create", "--subnet", was, "squatter")
    done = engine.sampan("trash", "restore", "web", "--as", "web2")
    assert "network net has a new subnet" in done.stderr
    assert list_trash(engine) == []
    engine.docker("start", "-a", "web2")


def test_passing_things_and_refused_removals_leave_no_entry(engine):
    engine.docker("run", "--rm", "-v", "/v", BUSYBOX, "true")
    engine.docker("network", "create", "net")
    options = ("-d", "--network", "net", "-v", "/v", BUSYBOX, "sleep", "600")
    engine.docker("run", "--name", "one", "--rm", *options)
    engine.docker("run", "--name", "two", "--label", "org.sampan.trash=false", *options)
    assert engine.docker("network", "rm", "net", check=False).returncode == 1
    engine.docker("network", "prune", "-f")
    engine.docker("rm", "-fv", "one", "two")
    assert list_trash(engine) == []


def test_prunes_keep_the_image_and_rmi_deletes_it_with_its_containers(engine):
    engine.docker("create", "--name", "web", BUSYBOX, "true")
    engine.docker("system", "prune", "-af")
    engine.sampan("undo")
    engine.docker("start", "-a", "web")
    engine.docker("rm", "web")
    assert "Deleted: " in engine.docker("rmi", BUSYBOX).stdout
    assert list_trash(engine) == []
    assert [one.name for one in (engine.home / "data/snapshots").iterdir()] == ["empty"]
    engine.import_busybox()


def test_a_dry_run_lists_what_the_prune_then_removes(engine):
    engine.sampan("network", "create", "net")
    engine.sampan("create", "--name", "web", "-v", "/v", BUSYBOX, "true")
    parent = engine.sampan("commit", "web").stdout.strip()
    engine.sampan("create", "--name", "tmp", "--label", "org.sampan.trash=false", parent)
    engine.sampan("commit", "tmp", "spare")
    engine.sampan("rm", "-v", "tmp")
    volume = engine.sampan("volume", "ls", "-q").stdout.strip()
    assert engine.sampan("volume", "prune", "--dry-run").stdout == "Would remove no volumes\n"
    assert engine.sampan("image", "prune", "--dry-run").stdout == "Would remove no images\n"
    listed = engine.sampan("system", "prune", "-af", "--volumes", "--dry-run").stdout.splitlines()
    names = [line for line in listed if line and not line.startswith("Would remove")]
    assert names == ["web", "net", volume, "spare:latest", parent[7:19]]
    assert list_trash(engine) == []
    assert "untagged: spare:latest" in engine.sampan("system", "prune", "-af", "--volumes").stdout
    assert list_trash(engine) == [f"volume {volume}", "network net", "container web"]


def test_the_trash_keeps_its_size_and_gives_way_on_a_full_disk():
    with engine_on_small_disk("--trash", "max=3m", size_mib=300) as engine:
        for name, size_mib in (("huge", 20), ("first", 2), ("second", 2)):
            make_volume(engine, name, size_mib * MIB)
            engine.sampan("volume", "rm", name)
        wait_until(lambda: not has_file_of_size(engine, 2 * MIB, times=2), "the oldest stays")
        assert list_trash(engine) == ["volume second", "volume huge"]
        assert "huge is larger than the trash" in engine.sampan("trash", "ls").stderr
        subprocess.run(["fallocate", "-l", "30M", engine.home / "data/ballast"], check=True)
        wait_until(lambda: not has_file_of_size(engine, 20 * MIB), "no room is made")
        assert list_trash(engine) == ["volume second"]


def test_the_trash_gives_way_to_the_engine_after_one_large_allocation():
    with engine_on_small_disk(size_mib=200_000) as engine:  # so the disk is seldom looked at
        root = engine.home / "data"
        make_volume(engine, "db", MIB)
        for words in (("run", "--rm", BUSYBOX, "true"), ("volume", "snapshot", "db")):
            subprocess.run(["mount", "-o", "remount,size=200g", root], check=True)
            make_volume(engine, "junk", 4 * MIB)
            engine.sampan("volume", "rm", "junk")
            assert list_trash(engine) == ["volume junk"]
            time.sleep(0.3)  # the engine trusts its last look for a tenth of a second
            used = shutil.disk_usage(root).used
            subprocess.run(["mount", "-o", f"remount,size={used}", root], check=True)
            engine.sampan(*words)
            assert list_trash(engine) == []


def has_file_of_size(engine, size_bytes, times=1):
    command = ["find", engine.home / "data/volumes/.trash", "-size", f"{size_bytes}c"]
    return len(subprocess.run(command, capture_output=True, check=False).stdout.split()) >= times


def test_turning_the_trash_off_empties_it(engine):
    make_volume(engine, "before", 7)
    engine.sampan("volume", "rm", "before")
    engine.options = ("--trash", "keep=0")
    engine.restart()
    make_volume(engine, "after", 7)
    engine.sampan("volume", "rm", "after")
    wait_until(lambda: not has_file_of_size(engine, 7), "the trash stays")
    assert "turned off" in refuse(engine.sampan, "undo")
    engine.options = ()
    engine.restart()
