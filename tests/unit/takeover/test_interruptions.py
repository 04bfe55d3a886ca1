"""A take-over that ended somewhere and is run again later: the engines have gone on meanwhile."""

import errno
from types import SimpleNamespace

import msgspec
import pytest

from sampan.client.errors import EngineError
from sampan.takeover import migrate, migrate_back, processes, recreation
from sampan.takeover.containers import start_containers
from sampan.takeover.inventory import ImageItem, Inventory, read_inventory
from sampan.takeover.journal import (
    JournalFile,
    MigrationDiskFull,
    MigrationInProgress,
    TakeOverStage,
)
from sampan.takeover.migrate import DockerMigration
from sampan.takeover.migrate_back import ReverseMigration
from sampan.takeover.recreation import ObjectRecreator
from sampan.takeover.settings import remove_written_settings


class Engine:
    """Answers with what `found` has by path; notes what is posted."""

    def __init__(self, existing=()):
        self.endpoint = SimpleNamespace(path="/nowhere")
        self.found = dict(existing)
        self.posted = []

    def get(self, path, query=()):
        if path not in self.found:
            raise EngineError(404, f"no {path}")
        return self.found[path]

    def find(self, path):
        return self.found.get(path)

    def post(self, path, query=(), body=None):
        if path in self.found:
            raise self.found[path]
        self.posted.append(path)


class Report(list):
    print_line = list.append

    def begin(self, label, total):
        return lambda count: None


def container(identifier="c1", *, running=True, policy="always", **state):
    return {
        "Id": identifier,
        "Name": f"/{identifier}",
        "Created": "2024",
        "State": {"Running": running, **state},
        "Config": {"Labels": None},
        "HostConfig": {"AutoRemove": False, "RestartPolicy": {"Name": policy}},
        "NetworkSettings": {"Networks": {}},
        "GraphDriver": {"Data": {"UpperDir": "/upper"}},
    }


def inventory(*containers, images=()):
    return Inventory(
        images=list(images), networks=[], volumes=[], containers=list(containers), sizes={}
    )


@pytest.fixture
def journal(tmp_path):
    return JournalFile(tmp_path / "from-docker")


def moving(monkeypatch, journal, old, ours=None):
    monkeypatch.setattr(migrate, "read_inventory", lambda client: old)
    return DockerMigration(Engine(), ours or Engine(), journal, Report())


def test_new_or_pruned_images_are_copied_before_dockerd_stops(monkeypatch, journal):
    kept, pruned, late = (ImageItem(name, [], 1) for name in ("kept", "pruned", "late"))
    journal.data.images = {"kept": "kept", "pruned": "pruned"}
    loaded = []
    monkeypatch.setattr(
        migrate, "load_image", lambda client, image, pieces: loaded.append(image.id) or image.id
    )
    ours = Engine({"/images/kept/json": {"Id": "kept"}})
    moving(
        monkeypatch, journal, inventory(images=[kept, pruned, late]), ours
    ).stop_docker_containers()
    assert loaded == ["pruned", "late"]
    assert set(journal.data.images) == {"kept", "pruned", "late"}


@pytest.mark.parametrize(("arrived", "started"), [(False, []), (True, []), (False, ["ours"])])
def test_completely_copied_data_is_copied_again_unless_sampan_uses_it(
    monkeypatch, journal, arrived, started
):
    """Docker has run on meanwhile."""
    data = journal.data
    used = arrived or bool(started)
    data.stage = TakeOverStage.SWITCHING
    data.volumes = {"data": True}
    data.files_copied = ["ours"]
    data.is_migrated = arrived
    data.started = started
    moving(monkeypatch, journal, inventory()).stop_docker_containers()
    assert (journal.data.volumes, bool(journal.data.files_copied)) == ({"data": used}, used)


def test_paused_containers_remain_paused_after_an_interruption(monkeypatch, journal):
    journal.data.stage = TakeOverStage.SWITCHING
    journal.data.old = inventory(container("was", Paused=True), container("is", Paused=True))
    now = inventory(container("was", running=False, Paused=False), container("is", Paused=False))
    moving(monkeypatch, journal, now).stop_docker_containers()
    assert [entry["State"]["Paused"] for entry in journal.data.old.running] == [True, False]


def test_the_service_that_ran_dockerd_is_recorded_before_dockerd_stops(monkeypatch, journal):
    def end(path, units):
        raise KeyboardInterrupt

    monkeypatch.setattr(processes, "find_listener_pid", lambda path: 1)
    monkeypatch.setattr(processes, "stop_and_disable", end)
    with pytest.raises(KeyboardInterrupt):
        moving(monkeypatch, journal, inventory()).shut_down_docker()
    assert JournalFile(journal.directory).data.service == "systemd"


def test_a_resumed_migration_back_to_docker_recognizes_new_containers(monkeypatch, journal):
    """Only the first run saw the restart policy, and who ran."""
    data = journal.data
    data.stage = TakeOverStage.RETURNING
    data.old = inventory(container())
    data.docker = inventory()
    here = inventory(container(running=False, policy="no"), container("new"))
    monkeypatch.setattr(migrate_back, "read_inventory", lambda client: here)
    monkeypatch.setattr(migrate_back, "is_other_engine", lambda docker, ours: False)
    monkeypatch.setattr(migrate_back, "is_reachable", lambda client: True)
    monkeypatch.setattr(processes, "stop_and_disable", lambda path, units: "")
    monkeypatch.setattr(processes, "remove_bridges", lambda networks: [])
    ours = Engine()
    ReverseMigration(Engine(), ours, journal, Report()).shut_down_engine()
    assert "/containers/new/stop" in ours.posted, "it would run on without its engine"
    old = JournalFile(journal.directory).data.old
    assert [entry["Id"] for entry in old.running] == ["c1", "new"]
    assert old.containers[0]["HostConfig"]["RestartPolicy"] == {"Name": "always"}


def test_one_container_that_cannot_start_blocks_no_other():
    state = {"State": {"Running": False}}
    docker = Engine({f"/containers/{name}/json": state for name in ("bad", "good")})
    docker.found["/containers/bad/start"] = EngineError(500, "port is taken")
    report = Report()
    containers = [container("gone"), container("bad"), container("good", Paused=True)]
    assert start_containers(docker, containers, report.print_line) == 1
    assert docker.posted == ["/containers/good/start", "/containers/good/pause"]
    assert "port is taken" in report[0]


def test_concurrent_migrations_are_refused(journal):
    journal.lock()
    with pytest.raises(MigrationInProgress):
        JournalFile(journal.directory).lock()


def test_migrated_settings_are_removed_when_docker_runs_again_unless_changed(tmp_path):
    same = tmp_path / "same"
    changed = tmp_path / "changed"
    same.write_text("{}")
    changed.write_text('{"debug": true}')
    remove_written_settings({str(same): "{}", str(changed): "{}", str(tmp_path / "gone"): "{}"})
    assert not same.exists()
    assert changed.exists()


def test_a_container_whose_name_is_taken_is_never_left_out_silently(journal):
    other = container("other", running=True, Status="running")
    engine = Engine({"/info": {"DockerRootDir": "/none"}, "/containers/c1/json": other})
    report = Report()
    maker = ObjectRecreator(
        engine, inventory(container()), journal, report, container_ids={}, image_ids={}
    )
    maker.create_containers()
    assert maker.failures == 1
    assert "another container with this name" in report[0]
    assert engine.posted == []


def test_an_image_that_docker_has_lost_is_recreated_from_its_container():
    """Docker 29: its tag went to another one while the container ran."""
    lone = container("lone")
    hidden = container("hidden")
    lone["Image"] = "sha256:lost"
    hidden["Image"] = "sha256:below"
    docker = Engine({"/system/df": {}, "/info": {}, "/volumes": {}, "/networks": []})
    docker.found |= {"/images/json": [], "/images/sha256:below/json": {"Size": 5}}
    docker.found |= {f"/containers/{entry['Id']}/json": entry for entry in (lone, hidden)}
    docker.found["/containers/json"] = [lone, hidden]
    images = read_inventory(docker).images
    assert images == [ImageItem("sha256:lost", [], 0, "lone"), ImageItem("sha256:below", [], 5)]


def test_a_volume_that_does_not_fit_leaves_no_partial_copy(monkeypatch, journal, tmp_path):
    def fill(mirror):
        raise OSError(errno.ENOSPC, "No space left on device")

    volume = {"Name": "data", "Driver": "local", "Mountpoint": str(tmp_path)}
    ours = Engine({"/info": {"DockerRootDir": str(tmp_path)}})
    monkeypatch.setattr(ours, "post", lambda path, body: volume)
    ours.delete = ours.posted.append
    monkeypatch.setattr(recreation.TreeCopy, "run", fill)
    old = msgspec.structs.replace(inventory(), volumes=[volume])
    with pytest.raises(MigrationDiskFull, match=str(tmp_path)):
        ObjectRecreator(ours, old, journal, Report(), container_ids={}, image_ids={}).copy_volumes(
            is_final=False
        )
    assert ours.posted == ["/volumes/data"]
    assert journal.data.volumes == {}
