"""The trash: `docker` removes things, `sampan` brings them back."""

import shutil
import subprocess
import time

from faults.undo import describe_tree, fill_tree
from integration.clocks.stepped import SteppedClock
from integration.engine.scenes import SLEEPER, refuse, write_project
from integration.harness import BUSYBOX, Engine
from integration.killing import check_whole, wait_until
from integration.small_disk import MIB, engine_on_small_disk
from sampan.volumes.location_snapshots import BINDS_DIRECTORY


def list_trash(engine):
    return engine.sampan("trash", "ls", "--format", "{{.Type}} {{.Name}}").stdout.splitlines()


def make_volume(engine, name, size_bytes=0):
    engine.call("POST", "/volumes/create", {"Name": name})
    data = engine.home / "data/volumes" / name / "_data"
    (data / "content").write_bytes(b"x" * size_bytes)
    return data


def test_a_volume_is_restored_unchanged(engine):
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


def test_a_container_is_restored_after_a_restart_with_layer_log_and_volume(engine):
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


def test_undo_restores_a_whole_project_and_nothing_older(engine, tmp_path):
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
    undone = engine.sampan("undo")
    assert len(undone.stdout.splitlines()) == 4
    assert "jobs" not in undone.stderr
    assert list_trash(engine) == ["volume older"]
    engine.sampan(*compose, "up", "-d")
    engine.docker("exec", "p-a-1", "sh", "-c", "ls /db/rows /layer && ping -c1 b")


def test_restoring_needs_a_new_name_if_the_old_name_was_reused(engine):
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


def test_undo_after_a_new_up_restores_the_old_data_and_keeps_the_new(engine, tmp_path):
    service = SLEEPER | {"volumes": ["db:/db", "/anonymous"], "stop_grace_period": "0s"}
    compose = write_project(tmp_path, {"a": service}, volumes={"db": {}})
    make_volume(engine, "older")
    engine.docker("volume", "rm", "older")
    write = ("exec", "p-a-1", "sh", "-c")
    engine.sampan(*compose, "up", "-d")
    engine.docker(*write, "echo old | tee /db/rows /anonymous/rows /rows")
    engine.sampan(*compose, "down", "-v")
    engine.sampan(*compose, "up", "-d")
    engine.docker(*write, "echo new > /db/rows")
    engine.start_idle("passing", "--rm", "-v", "p_db:/db")
    assert "passing is in the way" in refuse(engine.sampan, "undo")
    engine.docker("rm", "-f", "passing")
    engine.start_idle("reader", "--stop-timeout", "0", "-v", "p_db:/db")
    said = engine.sampan("undo").stderr
    assert "volume p_db-before-undo" in said
    assert "stopped" not in said
    assert engine.docker(*write, "cat /db/rows /anonymous/rows /rows").stdout == "old\n" * 3
    assert engine.docker("exec", "reader", "cat", "/db/rows").stdout == "old\n"
    assert engine.run_script("cat /db/rows", "-v", "p_db-before-undo:/db").stdout == "new\n"
    assert engine.call("GET", "/volumes/p_db-before-undo")["Labels"] is None
    assert engine.sampan("undo").stdout == "Restored volume older\n"


def test_replace_moves_same_named_objects_aside_and_reports_a_failed_start(engine, tmp_path):
    for size_bytes in (1, 2, 3):
        make_volume(engine, "data", size_bytes)
        engine.docker("volume", "rm", "data")
    data = make_volume(engine, "data", 4)
    engine.sampan("trash", "restore", "--replace", "data")
    (tmp_path / "conf").touch()
    bind = f"type=bind,src={tmp_path}/conf,dst=/conf"
    engine.start_idle("user", "--stop-timeout", "0", "-v", "data:/d", "--mount", bind)
    (tmp_path / "conf").unlink()
    assert "user doesn't start" in refuse(engine.sampan, "trash", "restore", "--replace", "data")
    sizes = {
        path.parts[-3]: path.stat().st_size for path in data.parents[1].glob("d*/_data/content")
    }
    assert sizes == {"data": 2, "data-before-undo": 4, "data-before-undo-2": 3}


def test_emptying_leaves_no_secret_in_the_database(engine):
    for size_bytes in (10, 9000):  # within a page, and in pages of its own
        engine.docker("run", "-e", f"KEY={'x' * size_bytes}s3cr3t", BUSYBOX, "true")
    engine.docker("container", "prune", "-f")
    files = list(engine.home.glob("data/sampan.db*"))
    assert any(b"s3cr3t" in file.read_bytes() for file in files)
    assert engine.sampan("trash", "empty", "-f").stderr == ""
    assert not any(b"s3cr3t" in file.read_bytes() for file in files)
    assert (engine.home / "data/sampan.db-wal").stat().st_blocks * 512 >= 4 * MIB  # its reserve


def test_run_rm_returns_after_its_anonymous_volume_is_removed(engine):
    engine.run_script("cd /v; seq 3000 | xargs touch", "-v", "/v")
    assert not list(engine.home.glob("data/volumes/*/_data"))


def test_prune_skips_resources_that_a_job_needs(engine):
    engine.docker("volume", "create", "archive")
    engine.docker("network", "create", "side")
    flags = ["--schedule=@yearly", "--network=side", "-varchive:/archive"]
    engine.sampan("job", "create", *flags, "nightly", BUSYBOX, "true")
    engine.restart()
    assert "side" not in engine.docker("network", "prune", "-f").stdout
    assert "archive" not in engine.docker("volume", "prune", "-af").stdout
    assert "untagged" not in engine.docker("system", "prune", "-af").stdout
    assert engine.call("GET", "/system/df")["Images"][0]["Containers"] == 1
    engine.sampan("job", "rm", "nightly")


def test_df_counts_the_snapshots_of_a_volume(engine):
    make_volume(engine, "data", MIB)
    engine.sampan("volume", "snapshot", "data")
    assert engine.call("GET", "/system/df")["Volumes"][0]["UsageData"]["Size"] >= 2 * MIB
    binds = engine.home / "data/volumes" / BINDS_DIRECTORY  # as an update leaves it
    shutil.copytree(engine.home / "data/volumes/data/_snapshots", binds / "hash/_snapshots")
    assert 3 * MIB < engine.call("GET", "/v1.52/system/df")["VolumeUsage"]["TotalSize"] < 4 * MIB
    assert engine.sampan("system", "df", "--format", "{{.Size}}").stdout.split()[2][:3] == "3.1"
    shutil.rmtree(binds)


def test_the_trash_keeps_ages_and_order_when_the_clock_is_wrong():
    engine = Engine()
    clock = SteppedClock(engine.home)
    engine.program = clock.program

    def remove(name):
        make_volume(engine, f"v{name}")
        engine.sampan("volume", "rm", f"v{name}")
        engine.call("POST", "/images/prune")  # applies the limits
        return [entry[-1] for entry in list_trash(engine)]

    with engine.running(busybox=False):
        remove("a")
        clock.set_ahead(30 * 86400)
        assert remove("b") == ["b", "a"]
        clock.set_ahead(-30 * 86400)
        assert remove("c") == ["c", "b", "a"]
        clock.set_ahead(30 * 86400)
        remove("d")
        engine.stop()
        clock.set_ahead(0)
        engine.start()
        assert remove("e") == ["e", "d", "c", "b", "a"]
        engine.stop()
        clock.set_ahead(73 * 3600)
        engine.start()
        assert remove("f") == ["f"]


def test_a_container_is_restored_with_its_network_and_volume(engine):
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


def test_ephemeral_objects_and_refused_removals_leave_no_entry(engine):
    engine.docker("run", "--rm", "-v", "/v", BUSYBOX, "true")
    engine.docker("network", "create", "net")
    options = ("-d", "--network", "net", "-v", "/v", BUSYBOX, "sleep", "600")
    engine.docker("run", "--name", "one", "--rm", *options)
    engine.docker("run", "--name", "two", "--label", "org.sampan.trash=false", *options)
    assert engine.docker("network", "rm", "net", check=False).returncode == 1
    engine.docker("network", "prune", "-f")
    engine.docker("rm", "-fv", "one", "two")
    assert list_trash(engine) == []


def test_a_pruned_image_is_restored_and_rmi_deletes_it_with_its_containers(engine):
    before = engine.docker("inspect", BUSYBOX).stdout
    engine.docker("create", "--name", "web", BUSYBOX, "true")
    assert f"untagged: {BUSYBOX}" in engine.docker("system", "prune", "-af").stdout
    engine.restart()
    check_whole(engine)
    assert engine.docker("images", "-aq").stdout == ""
    engine.sampan("undo")
    assert engine.docker("inspect", BUSYBOX).stdout == before
    engine.docker("start", "-a", "web")
    engine.docker("rm", "web")
    assert "Deleted: " in engine.docker("rmi", BUSYBOX).stdout
    assert list_trash(engine) == []
    assert [path.name for path in (engine.home / "data/snapshots").iterdir()] == ["empty"]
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
    assert names == ["web", "net", volume, BUSYBOX, "spare:latest", parent[7:19]]
    assert list_trash(engine) == []
    assert "untagged: spare:latest" in engine.sampan("system", "prune", "-af", "--volumes").stdout
    assert list_trash(engine) == [f"volume {volume}", "network net", "container web"]
    engine.sampan("trash", "restore", "web")  # with busybox


def test_the_trash_respects_its_size_limit_and_frees_space_on_a_full_disk():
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


def test_the_trash_frees_space_for_the_engine_after_one_large_allocation():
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
