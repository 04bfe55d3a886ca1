"""Many clients at once: everything happens once, and to all of it something sensible."""

import os
import shlex
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from integration.engine.scenes import list_states, start_page
from integration.harness import busybox_rootfs
from integration.killing import check_whole
from integration.scripted_registry import ScriptedRegistry, layer_tar


@pytest.fixture
def engine(file_engine):
    """What a test leaves in it is an error."""
    yield file_engine
    file_engine.remove_containers()
    check_whole(file_engine)
    assert file_engine.docker("images", "--format", "{{.Repository}}").stdout == "busybox\n"
    assert "Traceback" not in file_engine.log.read_text()


def _at_once(engine, commands, *, check=True):
    with ThreadPoolExecutor(len(commands)) as pool:
        return list(
            pool.map(lambda command: engine.docker(*shlex.split(command), check=check), commands)
        )


def test_twenty_concurrent_runs_all_succeed(engine):
    run = "run --rm -p 127.0.0.1:0:80 busybox sh -c 'hostname -i; echo {}'"
    done = _at_once(engine, [run.format(number) for number in range(20)])
    assert [int(result.stdout.split()[1]) for result in done] == list(range(20))
    assert list_states(engine) == {}


def test_twenty_containers_have_addresses_of_their_own(engine):
    names = [run.stdout.strip() for run in _at_once(engine, ["run -d busybox sleep 100"] * 20)]
    form = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}"
    addresses = engine.docker("inspect", "-f", form, *names).stdout.split()
    assert len(set(addresses)) == 20


def test_a_name_is_assigned_only_once(engine):
    results = _at_once(engine, ["create --name same busybox true"] * 10, check=False)
    assert sorted(done.returncode for done in results) == [0] + [1] * 9


def test_a_host_port_is_allocated_only_once(engine):
    address = start_page(engine.docker, "first")
    engine.docker("rm", "-f", "first")
    results = _at_once(engine, [f"run -d -p {address}:80 busybox sleep 100"] * 6, check=False)
    assert sorted(done.returncode for done in results) == [0, 125, 125, 125, 125, 125]
    assert all("port" in done.stderr for done in results if done.returncode)


def test_start_stop_and_rm_of_one_container_are_serialized(engine):
    """Each may be refused, none may break: in the end it is gone or whole."""
    for _ in range(3):
        engine.docker("create", "--name", "same", "busybox", "sleep", "100")
        verbs = ("start", "stop -t 0", "rm -f", "kill", "restart -t 0")
        _at_once(engine, [f"{verb} same" for verb in verbs * 3], check=False)
        engine.docker("rm", "-f", "same", check=False)
        assert engine.docker("ps", "-aq").stdout == ""


def test_pulls_of_one_image_download_each_blob_once(engine):
    gathered = threading.Event()

    def slowly(handler, blob):
        gathered.wait(60)
        handler.answer(blob)

    with ScriptedRegistry() as registry:
        name = registry.add("app", busybox_rootfs(), layer_tar({"big": os.urandom(1 << 20)}))
        for digest in registry.layers_of("app"):
            registry.faults[digest] = slowly
        threading.Timer(1.5, gathered.set).start()
        _at_once(engine, [f"pull {name}"] * 8)
        assert set(registry.fetched.values()) == {1}
    engine.docker("rmi", name)


def test_pulls_of_images_that_share_a_layer_download_it_once(engine):
    with ScriptedRegistry() as registry:
        shared = layer_tar({"shared": os.urandom(1 << 20)})
        names = [
            registry.add(f"app{number}", shared, layer_tar({"own": b"%d" % number}))
            for number in range(5)
        ]
        _at_once(engine, [f"pull {name}" for name in names])
        assert registry.fetched[registry.layers_of("app0")[0]] == 1
    engine.docker("rmi", *names)


def test_a_pull_continues_when_one_of_two_clients_disconnects(engine):
    leaving = threading.Event()
    left = threading.Event()

    def slowly(handler, blob):
        handler.begin(len(blob))
        handler.send_part("first", blob[:1000])
        leaving.set()
        left.wait(60)
        handler.wfile.write(blob[1000:])

    with ScriptedRegistry() as registry:
        name = registry.add("app", layer_tar({"big": os.urandom(1 << 20)}))
        registry.faults[registry.layers_of("app")[0]] = slowly
        with engine.client("pull", name) as first, closing(engine.http()) as second:
            assert leaving.wait(60)
            second.request("POST", f"/images/create?fromImage={name}")
            rows = second.getresponse()
            assert b"Pulling from" in rows.readline()
            assert rows.readline()  # of the layer: it has joined the download
            first.kill()
            first.wait()
            left.set()
            assert b"Downloaded newer image" in rows.read()
        assert set(registry.fetched.values()) == {1}
    engine.docker("rmi", name)


def test_concurrent_removal_and_use_do_not_corrupt_an_image(engine):
    """`rmi` against `run`, `pull`-free: each wins or loses, what is left is whole."""
    engine.docker("tag", "busybox", "other")
    for _ in range(3):
        engine.docker("import", "-", "victim", stdin=busybox_rootfs())
        uses = ["run --rm victim true", "rmi -f victim", "create victim true", "image prune -f"]
        _at_once(engine, uses, check=False)
        for name in engine.docker("ps", "-aq").stdout.split():
            engine.docker("start", "-a", name)
            engine.docker("rm", name)
        engine.docker("rmi", "-f", "victim", check=False)
    engine.docker("rmi", "other")


def test_prune_never_removes_the_image_of_a_container_being_created(engine):
    prune = '/images/prune?filters={"dangling":["false"],"label":["passing"]}'
    with ThreadPoolExecutor(1) as pool:
        for number in range(30):
            path = "/images/create?fromSrc=-&repo=passing&changes=LABEL%20passing=1"
            engine.request("POST", path, layer_tar({"file": b"%d" % number}))
            asked = {"Image": "passing", "Cmd": ["none"]}
            made = pool.submit(engine.request, "POST", "/containers/create?name=made", asked)
            time.sleep(number % 3 / 1000)
            engine.call("POST", prune)
            has_image = engine.request("GET", "/images/passing/json")[0] == 200
            assert made.result()[0] == (201 if has_image else 404)
            engine.request("DELETE", "/containers/made")
            engine.call("POST", prune)


def test_concurrent_builds_of_one_context_give_the_same_result(engine, tmp_path):
    (tmp_path / "Dockerfile").write_text("FROM busybox\nRUN echo one > /one\nCOPY . /two\n")
    names = [f"built:{number}" for number in range(4)]
    _at_once(engine, [f"build -t {name} {tmp_path}" for name in names])
    read = _at_once(engine, [f"run --rm {name} cat /one" for name in names])
    assert {done.stdout for done in read} == {"one\n"}
    engine.docker("rmi", *names)
