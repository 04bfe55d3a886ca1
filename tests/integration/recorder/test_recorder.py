"""The recorder of a real engine, through its clients: a short night, and single cases."""

import json
import os
import random
import re
import signal
import time

import pytest

from faults import nights, power_cut
from integration.harness import BUSYBOX, eventually
from integration.killing import Progress, kill, wait_until
from integration.recorder.inbox import Inbox
from integration.small_disk import SmallDisk
from sampan.linux import libc
from support.programs import program

pytestmark = pytest.mark.timeout(300)


@pytest.fixture(scope="module")
def night():
    with nights.open_night() as opened:
        yield opened


@pytest.fixture
def engine(night):
    yield night.engine
    night.inbox.status = 200
    night.engine.remove_containers()


def read_files(engine):
    return b"".join(file.read_bytes() for file in (engine.home / "data").glob("recorder.db*"))


def read_problems(engine):
    return {
        problem["Subject"]: problem for problem in engine.call("GET", "/sampan/status")["Problems"]
    }


def test_each_failure_raises_one_alert_and_normal_operation_raises_none(night):
    slow = {nights.failed_backup, nights.backup_and_test, nights.full_disk, nights.broken_migration}
    plan = [scenario for scenario in nights.FAULTS + nights.WORKS if scenario not in slow]
    faults = nights.live_through(night, plan, random.Random(1)).faults
    assert not faults, "\n".join(faults)


def test_status_and_why_report_a_crash_after_an_update(night, engine):
    night.compose("shop", "1.4.1", nights.IDLE, "up", "-d")
    night.compose(
        "shop", "1.5.0", r"printf '\033[31mno \033]0;title\007config\n'; exit 3", "up", "-d"
    )
    message = night.inbox.await_one("shop/web")
    assert message["lines"] == ["1.5.0", "no ]0;titleconfig"]
    eventually(lambda: read_problems(engine)["shop/web"]["Kind"] == "crash-loop")
    status = engine.sampan("status", check=False)
    assert (status.returncode, status.stdout.splitlines()[0]) == (1, "1 problem")
    assert "→ sampan why shop/web" in status.stdout
    told = engine.sampan("why", "web", check=False)  # other projects had a `web` too, or none
    assert "shop/web" in told.stdout + told.stderr
    first, *rest = engine.sampan("why", "shop-web-1").stdout.splitlines()
    assert "earlier it was updated from 1.4.1 to 1.5.0 by " in first
    assert rest[-1].endswith("sampan compose -p shop rollback web")
    before = json.loads(engine.sampan("why", "--format=json", "shop/web").stdout)["Facts"][1][
        "Time"
    ]
    early = engine.sampan("why", "--until", f"{before + 0.001:.4f}", "shop/web").stdout
    assert early.startswith("shop/web was started at ")

    engine.sampan("compose", "-p", "shop", "rollback", "web")
    assert "recovered" in night.inbox.await_one("shop/web", "resolved")["text"]
    assert "was rolled back from 1.5.0 to 1.4.1 by " in engine.sampan("why", "shop/web").stdout
    assert "was in a crash loop" in engine.sampan("status").stdout
    night.compose("shop", "1.6.0", "exit 4", "up", "-d", "--rolling", check=False)
    told = engine.sampan("why", "shop/web").stdout
    assert "failed to update from 1.4.1 to 1.6.0" in told
    assert "rollback" not in told  # which would undo the good change before


def test_events_outlive_the_daemon_with_their_causes_and_without_probes(engine):
    since = f"--since={time.time():.3f}"
    engine.start_idle("probed", "--health-cmd", "true", "--health-interval", "50ms")
    engine.wait_for("probed", lambda state: len(state["Health"]["Log"]) > 1)
    engine.docker("exec", "probed", "true")
    engine.docker("stop", "-t0", "probed")
    engine.restart(signal.SIGTERM)
    engine.sampan("rm", "probed")

    def list_events(client, *words):
        return client("events", since, f"--until={time.time():.3f}", "-f=container=probed", *words)

    actions = list_events(engine.docker, "--format={{.Action}}").stdout.splitlines()
    assert [action for action in actions if action != "kill"] == [
        *("create", "start", "health_status: healthy"),
        *("exec_create: true", "exec_start: true", "exec_die", "die", "stop", "destroy"),
    ]
    lines = list_events(engine.sampan, "--who", "--format={{.Action}}={{.Who}}").stdout
    who = dict(line.split("=") for line in lines.splitlines())
    assert who["stop"].endswith("root (docker)")
    assert who["destroy"].endswith("root (sampan)")
    assert (who["die"], who["health_status: healthy"]) == ("", "its health check")
    assert "who" not in list_events(engine.docker, "--format=json").stdout


def test_logs_of_ended_runs_are_kept_until_the_trash_is_emptied(engine):
    noise = os.urandom(300).hex()
    script = "seq 300; echo $SECRET | tr a-f A-F >&2"
    for name, *flags in (
        ["kept"],
        ["stays"],
        ["passing", "--rm"],
        ["private", "-l=org.sampan.trash=no"],
    ):
        engine.docker(
            "run", "--name", name, "-e", f"SECRET={noise}", *flags, BUSYBOX, "sh", "-c", script
        )
    engine.docker("rm", "kept", "private")
    result = engine.sampan("logs", "--previous", "kept")
    assert (result.stdout.split()[-1], result.stderr) == ("300", noise.upper() + "\n")
    assert len(result.stdout.split()) in {199, 200}
    assert engine.sampan("logs", "--previous", "-n0", "kept").stdout == ""
    for name in ("passing", "private"):
        assert "was kept" in engine.sampan("logs", "--previous", name, check=False).stderr
    assert noise.encode() not in read_files(engine)

    engine.sampan("trash", "empty", "-f")
    assert "was kept" in engine.sampan("logs", "--previous", "kept", check=False).stderr
    assert engine.sampan("logs", "--previous", "stays").stdout.endswith("300\n")
    assert engine.sampan("why", "kept").stdout.startswith("kept was removed at ")


def test_untrusted_text_is_not_interpreted_and_is_deleted_with_the_trash(night, engine):
    night.inbox.status = 503
    secrets = {}
    for name, *flags in (["visited"], ["discreet", "-l=org.sampan.trash=false"]):
        secrets[name] = os.urandom(8).hex()
        script = 'echo "$SECRET @everyone"'
        probed = (*nights.PROBED, "--health-cmd", f"{script}; false")
        secret = f"-eSECRET={secrets[name]}"
        night.run(name, f"{script}; {nights.IDLE}", secret, *probed, *flags)
    eventually(lambda: secrets.keys() <= read_problems(engine).keys())
    waiting = re.compile(r"\([2-9] alerts pending\)")  # the ends of earlier problems may wait too
    eventually(lambda: waiting.search(engine.sampan("status", check=False).stdout))
    assert secrets["visited"] in night.why("visited")
    assert secrets["discreet"].encode() not in read_files(engine)

    engine.docker("rm", "-f", "visited", "discreet")
    engine.sampan("trash", "empty", "-f")
    assert secrets["visited"].encode() not in read_files(engine) + engine.log.read_bytes()
    engine.restart()  # an attempt that began before `trash empty` may still be on its way
    night.inbox.status = 200
    for name, secret in secrets.items():
        night.inbox.await_one(name, "resolved")
        assert secret not in str(night.inbox.list_about(name)) + engine.sampan("why", name).stdout


def test_status_responds_while_a_mounted_directory_hangs(engine, tmp_path):
    (tmp_path / "below").mkdir()
    engine.docker("create", "-v", f"{tmp_path}/below:/data", BUSYBOX, "true")
    device = os.open("/dev/fuse", os.O_RDWR)
    libc.mount("silent", tmp_path, "fuse", 0, f"fd={device},rootmode=40000,user_id=0,group_id=0")
    try:
        status = engine.sampan("status", check=False, timeout=40).stdout
    finally:
        os.close(device)
        libc.umount2(tmp_path, libc.MNT_DETACH)
    assert "a mounted directory isn't responding" in status


def test_a_problem_follows_a_rename_and_is_closed_by_dismiss_or_stop(night, engine):
    night.run("panel", "exit 3")
    night.inbox.await_one("panel")
    engine.docker("rename", "panel", "panel-old")
    assert {"panel", "panel-old"} & read_problems(engine).keys() == {"panel-old"}
    for name in ("panel", "panel-old"):
        assert "was created" in engine.sampan("why", name).stdout

    engine.sampan("alerts", "dismiss", "panel-old")
    engine.restart()
    assert "panel-old" not in read_problems(engine)
    assert "has no open problem" in engine.sampan("alerts", "dismiss", "nobody", check=False).stderr
    engine.docker("start", "panel-old")
    night.inbox.await_one("panel-old")
    engine.docker("stop", "panel-old")
    assert "stopped" in night.inbox.await_one("panel-old", "resolved")["text"]


def test_a_second_disk_is_watched(night, engine, tmp_path):
    libc.mount("media", tmp_path, "tmpfs", 0, "size=8m")
    try:
        (tmp_path / "photos").mkdir()
        engine.start_idle("gallery", "-v", f"{tmp_path}/photos:/photos")
        (tmp_path / "film").write_bytes(bytes(7900 << 10))
        assert "of 8 MB were free" in night.inbox.await_one(f"disk {tmp_path}")["text"]
        assert f"of 8 MB in {tmp_path}" in engine.sampan("status", check=False).stdout
        (tmp_path / "film").unlink()
        assert (
            "had free space again" in night.inbox.await_one(f"disk {tmp_path}", "resolved")["text"]
        )
    finally:
        libc.umount2(tmp_path, libc.MNT_DETACH)


def test_a_burst_of_large_events_keeps_the_file_small_and_a_crash_is_reported(night, engine):
    labels = {f"a.{number}": "x" * 2000 for number in range(100)}
    body = {"Image": BUSYBOX, "Cmd": ["sleep", "600"], "Labels": labels}
    engine.call("POST", "/containers/create?name=labelled", body)
    engine.docker("start", "labelled")
    for number in range(400):
        assert engine.request("GET", "/containers/labelled/archive?path=/etc/hostname")[0] == 200
        if number == 200:
            night.run("amid", "exit 1")
    night.inbox.await_one("amid")
    assert "amid" in read_problems(engine)
    assert len(read_files(engine)) < 20 << 20


def test_messages_wait_for_the_receiver_across_a_killed_daemon(night, engine):
    eventually(lambda: not read_problems(engine))
    night.inbox.status = 503
    night.run("waits", "exit 9")
    waiting = re.compile(r"\([1-9] alerts pending\): HTTP 503")  # also an earlier test's last one
    eventually(lambda: waiting.search(engine.sampan("status", check=False).stdout))
    engine.restart()
    engine.docker("rm", "waits")
    eventually(lambda: not read_problems(engine).get("waits"))
    night.inbox.status = 200
    night.inbox.await_one("waits", "resolved")
    assert [message["event"] for message in night.inbox.list_about("waits")] == [
        "problem",
        "resolved",
    ]


def test_a_crash_that_a_killed_daemon_did_not_record_is_reported(
    night, engine, tmp_path, monkeypatch
):
    script = "[ -e /flags/well ] || { sleep 1; exit 3; }; exec sleep 600"
    night.inbox.status = 503
    engine.docker("run", BUSYBOX, "true")
    engine.stop()
    earlier = (file := engine.home / "data/recorder.db").read_bytes()
    engine.start()
    night.run("unseen", script, "--restart", "always", "-v", f"{tmp_path}:/flags")
    wait_until(lambda: Progress(engine).says('"restarting":true'), "it doesn't crash")
    kill(engine)
    file.with_name("recorder.db-wal").unlink(missing_ok=True)
    file.write_bytes(earlier)
    (tmp_path / "well").touch()
    night.inbox.status = 200
    monkeypatch.setattr(engine, "may_fork", False)  # a real start loads the recorder late
    engine.start()
    assert "status 3" in night.inbox.await_one("unseen")["text"]


def test_a_container_that_is_down_after_a_reboot_is_a_problem(night, engine):
    engine.start_idle("stays-down")
    engine.start_idle("comes-back", "--restart", "always")
    power_cut.reboot(engine)
    engine.start()
    assert "was found down" in night.inbox.await_one("stays-down")["text"]
    assert "comes-back" not in read_problems(engine)


def test_alerts_go_out_while_the_disk_is_full(night, engine):
    disk = SmallDisk(engine.home / "data")
    night.run("starves", "until [ -e /dev/shm/go ]; do sleep 0.1; done; exit 5")
    try:
        disk.leave(0)
        engine.docker("exec", "starves", "touch", "/dev/shm/go", check=False)
        night.inbox.await_one("the disk")
        night.inbox.await_one("starves")
        assert "with status 5" in night.why("starves")
    finally:
        disk.make_room()
    assert "had free space again" in night.inbox.await_one("the disk", "resolved")["text"]


def test_load_is_charted_and_summed_over_replicas(engine):
    labels = ("-l=com.docker.compose.project=pair", "-l=com.docker.compose.service=web")
    for name in ("one", "two"):
        engine.start_idle(name, *labels, "-m", "32m")

    def find_point():
        [series] = engine.call("GET", "/sampan/load?name=pair/web")["Series"]
        assert sorted(series["Containers"]) == ["one", "two"]
        return next((point for point in series["Points"] if point[5] == 64 << 20), None)

    _, _, _, memory, peak, *_ = eventually(find_point)
    assert 0 < memory <= peak < 64 << 20
    chart = engine.sampan("stats", "--since", "1h", "one").stdout
    assert "pair/web\n  CPU" in chart
    assert "▁" in chart
    assert "limit 64 MB" in chart


def test_apprise_and_a_heartbeat(night, engine):
    program("apprise")
    with Inbox() as other:
        routed = engine.sampan(
            "alerts", "add", "-", stdin=f"json://{other.host}/s3cret\r\n"
        ).stdout.strip()
        beat = engine.sampan(
            "alerts", "add", "--heartbeat", f"http://{other.host}/beat"
        ).stdout.strip()
        eventually(lambda: ("GET", "/beat") in other.calls)
        night.run("mailed", "echo '-b héllo $(id)'; exit 1")
        [message] = eventually(
            lambda: [message for message in other.messages if "mailed" in message["title"]]
        )
        assert (message["path"], message["type"]) == ("/s3cret", "failure")
        assert "\n-b héllo $(id)\n" in message["message"]
        other.status = 500
        tried = engine.sampan("alerts", "test", routed, check=False)
        assert (tried.returncode, "Apprise failed: " in tried.stdout) == (1, True)
        assert "s3cret" not in engine.sampan("alerts", "ls").stdout + engine.log.read_text()
        engine.sampan("alerts", "rm", routed, beat)
    assert len(engine.sampan("alerts", "ls", "-q").stdout.split()) == 1
    refused = engine.sampan("alerts", "add", "nosuch://t0ken/x", check=False).stderr
    assert ("Apprise doesn't accept" in refused, "t0ken" in refused) == (True, False)


def test_a_damaged_file_is_moved_aside_and_is_a_problem_until_it_is_removed(night, engine):
    engine.stop()
    with (engine.home / "data/recorder.db").open("r+b") as file:
        file.seek(4096)
        file.write(os.urandom(1 << 16))
    engine.start()
    night.run("afterwards", "exit 1")
    night.inbox.await_one("afterwards")
    assert "with status 1" in night.why("afterwards")
    [aside] = (engine.home / "data").glob("recorder.db.damaged-*[0-9]")
    assert f"rm {aside}" in read_problems(engine)["the recorder's file"]["Command"]
    for file in aside.parent.glob(f"{aside.name}*"):
        file.unlink()
    eventually(lambda: "the recorder's file" not in read_problems(engine))
