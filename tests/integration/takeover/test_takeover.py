"""What one engine has goes to another on the same machine, and back with what has changed.

Both are ours: the one in Docker's part is spoken to by Docker's API alone, its files are where its
answers say, and it's switched off by its socket, as dockerd is.
"""

import pytest

from integration.engine.scenes import write_project
from integration.harness import BUSYBOX, running_engine
from sampan.client.api import Client
from sampan.client.transport import EngineAddress
from sampan.takeover.inventory import read_inventory
from sampan.takeover.journal import JournalFile, TakeOverStage
from sampan.takeover.migrate import DockerMigration, find_conflicts, select_unmigrated
from sampan.takeover.migrate_back import DockerNotStarted, DockerStillRunning, ReverseMigration

LIVES = ("--stop-signal", "KILL", BUSYBOX, "sleep", "1000")
OWN = frozenset({"Id", "NetworkID", "EndpointID", "MacAddress", "DNSNames", "SandboxID"})


class Silence:
    def begin(self, label, total):
        return lambda count: None

    def print_line(self, text):
        pass


@pytest.fixture
def pair():
    """The old engine and the new one."""
    with running_engine() as old, running_engine(busybox=False) as new:
        yield old, new


def client_of(engine):
    return Client(EngineAddress(engine.host))


def facts(engine, name):
    """Of a container, without what every engine gives anew."""
    container = engine.inspect(name)
    endpoints = container["NetworkSettings"]["Networks"]
    networks = {
        network: {key: value for key, value in endpoint.items() if key not in OWN}
        for network, endpoint in endpoints.items()
    }
    return container["Config"], container["HostConfig"], networks, container["State"]["Status"]


def fill(old):
    old.sampan("network", "create", "--subnet", "10.213.8.0/24", "--label", "a=b", "apps")
    old.sampan("volume", "create", "--label", "c=d", "data")
    old.sampan("volume", "create", "mine")
    volume = ("-v", "data:/data", "--restart", "unless-stopped")
    place = ("--network", "apps", "--ip", "10.213.8.9", "--network-alias", "database")
    old.sampan("run", "-d", "--name", "db", "-e", "A=b", *volume, *place, *LIVES)
    changes = "echo 1 > /data/rows; echo changed > /etc/passwd; rm /etc/group; mkdir /new"
    old.sampan("exec", "db", "sh", "-c", f"{changes}; echo said > /proc/1/fd/1")
    old.sampan("create", "--name", "idle", "--network", "container:db", BUSYBOX, "true")


def test_everything_is_migrated_and_migrated_back(pair, tmp_path):
    old, new = pair
    fill(old)
    service = {"image": BUSYBOX, "configs": ["conf"], "network_mode": "none"}
    old.sampan(*write_project(tmp_path, {"web": service}, configs={"conf": {"content": "x"}}), "up")
    before = facts(old, "db")
    docker = client_of(old)
    ours = client_of(new)
    journal = JournalFile.from_data_root(new.home / "data")

    moving = DockerMigration(docker, ours, journal, Silence())
    new.sampan("volume", "create", "mine")
    assert moving.prepare(read_inventory(docker)) == 0
    assert old.sampan("ps", "-q").stdout, "nothing stops for the first half"
    assert "mine" not in journal.data.volumes, "a volume that was here is the user's"
    here = read_inventory(ours)
    assert find_conflicts(read_inventory(docker), here, journal) == ["volume mine"]
    assert select_unmigrated(read_inventory(docker), journal).images == []
    with pytest.raises(DockerStillRunning):  # and writes to what would be copied
        ReverseMigration(docker, ours, journal, Silence()).shut_down_engine()
    old.sampan("exec", "db", "sh", "-c", "echo 2 >> /data/rows")
    moving.stop_docker_containers()  # and the run ends
    assert not old.sampan("ps", "-q").stdout
    assert ReverseMigration(docker, ours, journal, Silence()).cancel()
    assert old.sampan("ps", "-q").stdout
    moving.shut_down_docker()
    assert old.process.wait(60) == 0
    # A new run.
    moving = DockerMigration(docker, ours, JournalFile.from_data_root(new.home / "data"), Silence())
    moving.take_over_socket()
    assert moving.finish() == 0

    after = facts(new, "db")
    assert after == before
    [web] = new.call("GET", "/sampan/definitions?container=p-web-1")["Containers"]
    assert (web["Request"]["Cmd"], [file["Path"] for file in web["Files"]]) == (None, ["/conf"])
    look = "cat /data/rows /etc/passwd; ls -d /etc/group /new 2>/dev/null"
    assert new.sampan("exec", "db", "sh", "-c", look, check=False).stdout == "1\n2\nchanged\n/new\n"
    assert new.sampan("logs", "db").stdout == "said\n"
    shared = new.inspect("idle")["HostConfig"]["NetworkMode"]
    assert shared == f"container:{new.inspect('db')['Id']}"
    assert new.sampan("volume", "inspect", "-f", "{{.Labels}}", "data").stdout == "map[c:d]\n"
    assert "10.213.8.0/24" in new.sampan("network", "inspect", "apps").stdout

    go_back(old, new, docker, ours)
    assert facts(old, "db")[::3] == before[::3]
    assert old.sampan("exec", "db", "cat", "/data/rows", "/srv-new").stdout == "1\n2\n3\nnew\n"
    assert old.sampan("exec", "later", "cat", "/own/file").stdout == "own\n"


def go_back(old, new, docker, ours):
    new.sampan("exec", "db", "sh", "-c", "echo 3 >> /data/rows; echo new > /srv-new")
    new.sampan("run", "-d", "--name", "later", "-v", "own:/own", *LIVES)
    new.sampan("exec", "later", "sh", "-c", "echo own > /own/file")
    new.sampan("tag", BUSYBOX, "renamed:1")
    journal = JournalFile.from_data_root(new.home / "data")
    assert journal.data.stage is TakeOverStage.MOVED
    back = ReverseMigration(docker, ours, journal, Silence())
    back.shut_down_engine()
    assert new.process.wait(60) == 0
    with pytest.raises(DockerNotStarted):  # it was started by hand, so it is again
        back.hand_over()
    old.start()
    back = ReverseMigration(docker, ours, JournalFile.from_data_root(new.home / "data"), Silence())
    back.hand_over()
    assert back.finish() == 0
    assert old.sampan("image", "inspect", "renamed:1").stdout


def test_a_container_that_fails_to_start_in_sampan_runs_in_docker_again(pair):
    old, new = pair
    fill(old)
    new.import_busybox()
    new.sampan("run", "-d", "--name", "own", *LIVES)
    new.options = ("--add-runtime", "broken=/bin/false", "--default-runtime", "broken")
    new.restart()
    docker = client_of(old)
    ours = client_of(new)
    journal = JournalFile.from_data_root(new.home / "data")
    moving = DockerMigration(docker, ours, journal, Silence())
    assert moving.prepare(read_inventory(docker)) == 0
    moving.shut_down_docker()
    assert old.process.wait(60) == 0
    moving.take_over_socket()
    assert moving.finish() == 1

    back = ReverseMigration(docker, ours, journal, Silence())
    with pytest.raises(DockerNotStarted):  # it was started by hand, so it is again
        back.undo()
    assert new.process.wait(60) == 0
    old.start()
    back.hand_over()
    assert back.finish() == 0
    assert old.sampan("ps", "--format", "{{.Names}}").stdout == "db\n"
    new.start()
    assert new.sampan("ps", "--format", "{{.Names}}").stdout == "own\n"
