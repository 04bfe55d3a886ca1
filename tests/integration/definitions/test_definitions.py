"""What an engine exports, another one makes again: with the creator's settings, not the image's."""

import json
import sqlite3
import subprocess
from contextlib import closing

import pytest

from integration.engine.scenes import start_script, write_project
from integration.harness import BUSYBOX, eventually, running_engine
from support.programs import program

IMAGE = f"""FROM {BUSYBOX}
ENV VERSION=1 ZONE=utc
LABEL org.sampan.backup=false
RUN mkdir -m 1777 /spool && echo default > /spool/app.conf
VOLUME /data
WORKDIR /app-1
STOPSIGNAL KILL
CMD ["sleep", "601"]
"""
SERVICE = {
    "image": "app",
    "environment": {"ZONE": "utc"},
    "secrets": [{"source": "token", "mode": 0o400, "uid": "7", "gid": "8"}],
    "configs": [{"source": "conf", "target": "/spool/app.conf"}],
}
FILES = {"secrets": {"token": {"environment": "TOKEN"}}, "configs": {"conf": {"content": "mine"}}}
LOOK = "cat /run/secrets/token /spool/app.conf; stat -c ' %a %u %g' /run/secrets/token /spool"
SEEN = "hushmine 400 7 8\n 1777 0 0\n"


@pytest.fixture(scope="module")
def source(tmp_path_factory):
    folder = tmp_path_factory.mktemp("source")
    (folder / "daemon.json").write_text("{}")
    (folder / "Dockerfile").write_text(IMAGE)
    with running_engine("--config-file", str(folder / "daemon.json")) as engine:
        engine.docker("build", "-t", "app", folder)
        engine.logins = folder / "config.json"
        yield engine


@pytest.fixture(autouse=True)
def _tidy(source, monkeypatch):
    monkeypatch.setenv("TOKEN", "hush")
    yield
    source.remove_containers()


def export(engine, *names):
    return engine.call("GET", "/sampan/definitions?" + "&".join(f"container={n}" for n in names))


def up(engine, folder, client="sampan"):
    words = [*write_project(folder, {"web": SERVICE}, **FILES), "up", "-d"]
    if client == "sampan":
        engine.sampan(*words)
    else:
        environment = engine._environment()
        subprocess.run([program("docker-compose"), *words[1:]], env=environment, check=True)


def make_again(engine, name):
    exported = export(engine, name)
    engine.docker("rm", "-f", name)
    engine.call("POST", "/sampan/definitions", exported)
    engine.docker("start", name)
    return exported["Containers"][0]


def without_accidents(definitions):
    definitions["Networks"].sort(key=lambda network: network["Name"])
    del definitions["Networks"][1]["IPAM"]  # the other engine's own bridge may have this subnet
    for container in definitions["Containers"]:
        del container["Id"], container["Running"], container["StartedNs"]
        for mount in container["Mounts"]:
            del mount["Source"]
    return definitions


def test_another_engine_gets_the_same_definitions(source, tmp_path):
    up(source, tmp_path)
    docker = source.docker
    docker("network", "create", "--subnet", "10.213.7.0/24", "--internal", "back")
    docker("volume", "create", "--label", "a=b", "named")
    network = source.call("GET", "/networks/back")["Id"]
    docker("create", "--name", "db", "--network", network, "--ip", "10.213.7.9", "-m", "64m", "app")
    docker("network", "connect", "--alias", "sql", "p_default", "db")
    owner = source.inspect("db")["Id"]
    docker(
        "create", "--name", "side", f"--network=container:{owner}", "--volumes-from", owner, "app"
    )
    docker("create", "--name", "target", "-v", "named:/n", "--entrypoint", "true", "app")
    docker("create", "--name", "linking", "--link", "target:t", "app")
    docker("rename", "target", "renamed")
    docker("create", "--rm", "--name", "passing", "app")
    source.sampan("job", "create", "--schedule", "@daily", "nightly", "app", "true")
    source.sampan("job", "run", "nightly")
    source.sampan("job", "pause", "nightly")
    source.logins.write_text(json.dumps({"auths": {"registry.example": {"auth": "YTpi"}}}))
    hook = source.call("POST", "/sampan/updates/hook?listen=127.0.0.1:0")
    exported = export(source)
    image = tmp_path / "app.tar"
    assert [container["Name"] for container in exported["Containers"]] == [
        "p-web-1",
        "db",
        "side",
        "renamed",
        "linking",
    ]
    request = exported["Containers"][0]["Request"]
    assert (request["Env"], request["Cmd"], request["WorkingDir"]) == (["ZONE=utc"], None, "")
    assert "org.sampan.backup" not in request["Labels"]
    source.call("DELETE", "/sampan/updates/hook")
    docker("save", "-o", image, "app")
    source.sampan("job", "rm", "--runs", "remove", "nightly")
    source.remove_containers()
    docker("network", "rm", "back", "p_default")  # their subnets are the machine's
    (tmp_path / "daemon.json").write_text("{}")
    (tmp_path / "config.json").write_text('{"auths": {"other": {"auth": "eDp5"}}, "psFormat": "x"}')
    with running_engine("--config-file", str(tmp_path / "daemon.json"), busybox=False) as target:
        target.docker("load", "-i", image)
        for _ in range(2):
            target.call(
                "POST",
                "/sampan/definitions",
                {**exported, "Containers": exported["Containers"][::-1]},
            )
        again = export(target)
        again["Containers"].sort(
            key=lambda container: [original["Name"] for original in exported["Containers"]].index(
                container["Name"]
            )
        )
        assert again["Logins"].pop("other") == {"auth": "eDp5"}
        assert without_accidents(again) == without_accidents(exported)
        assert json.loads((tmp_path / "config.json").read_text())["psFormat"] == "x"
        assert target.call("POST", "/sampan/updates/hook") == hook
        target.docker("start", "p-web-1", "db", "side")
        assert target.docker("exec", "p-web-1", "sh", "-c", LOOK).stdout == SEEN
        assert target.inspect("p-web-1")["Config"]["Image"] == "app"
        assert target.sampan("job", "runs", "nightly").stdout.count("\n") == 1


@pytest.mark.parametrize("client", ["sampan", "docker"])
def test_injected_files_are_restored_unchanged(source, tmp_path, client):
    up(source, tmp_path, client)
    source.docker("exec", "p-web-1", "sh", "-c", "echo edited > /spool/app.conf")
    source.docker("stop", "p-web-1")
    source.docker("cp", tmp_path / "compose.yaml", "p-web-1:/")
    for _ in range(2):
        assert len(make_again(source, "p-web-1")["Files"]) == 2
        assert source.docker("exec", "p-web-1", "sh", "-c", LOOK).stdout == SEEN


def test_shared_volumes_outlive_the_container_that_they_came_from(source):
    source.docker("create", "--name", "first", "-v", "/shared", "app")
    source.docker("create", "--name", "second", "--volumes-from", "first:ro", "app")
    source.docker("rm", "first")
    before = sorted(
        (mount["Name"], mount["Destination"]) for mount in source.inspect("second")["Mounts"]
    )
    for _ in range(2):
        make_again(source, "second")
    assert (
        sorted(
            (mount["Name"], mount["Destination"]) for mount in source.inspect("second")["Mounts"]
        )
        == before
    )


def test_a_service_in_mid_update_is_one_running_service(source):
    start_script(source.docker, "db", "exec sleep 600", "-v", "kept:/d", "--stop-signal", "KILL")
    [old] = export(source)["Containers"]
    labels = {"org.sampan.update.monitor": "10m", "org.sampan.update.timeout": "10m"}
    body = json.dumps({"Config": {**old["Request"], "Labels": labels}})
    with closing(source.http()) as connection:
        connection.request(
            "POST", "/sampan/containers/db/replace", body, {"Content-Type": "application/json"}
        )
        answer = connection.getresponse()
        for stage in ("created", "stopping", "started"):
            said = json.loads(answer.readline())
            assert said["Stage"] == stage, said
        assert export(source)["Containers"] == [old]
        source.docker("kill", f"{old['Id'][:12]}_db", check=False)
        answer.read()


def test_containers_of_released_versions_have_definitions(source, tmp_path):
    up(source, tmp_path, "docker")
    source.docker("exec", "p-web-1", "sh", "-c", "echo own > /spool/own; cp -p /bin/busybox /old")
    source.docker("create", "--name", "oldest", "-e", "A=1", "app")
    [now] = export(source, "p-web-1")["Containers"]
    source.stop()
    with closing(sqlite3.connect(source.home / "data/sampan.db")) as database, database:
        rows = database.execute(
            "select id, body from documents where kind = 'container'"
        ).fetchall()
        for identifier, body in rows:
            stored = json.loads(body)
            del stored["own_config"]
            if stored["name"] == "oldest":
                del stored["asked_labels"]
            database.execute(
                "update documents set body = ? where id = ?",
                (json.dumps(stored).encode(), identifier),
            )
            (source.home / "data/containers" / identifier / "injected.json").unlink(missing_ok=True)
    source.start()
    old, oldest = eventually(lambda: export(source)["Containers"])
    assert sorted(old["Files"], key=str) == sorted(now["Files"], key=str)
    assert old["Request"]["Labels"] == now["Request"]["Labels"]
    assert [oldest["Request"][key] for key in ("Env", "Cmd", "Labels")] == [["A=1"], None, {}]
