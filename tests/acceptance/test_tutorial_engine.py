"""The chapter's two containers: MongoDB's image, the application's, and a network between them.

    ubuntu --Dockerfile--> mongodb:ms-packtpub-mongodb ---> mongodb  27017, 28017
                                                               |  mynetwork
    ubuntu:14.04 --Dockerfile--> cloud-native-app:latest ---> myapp  5000

tutorial_files/ has the Dockerfiles and the Compose file with the text's own instructions, and as a
page prints them (`-as-printed`): broken over two lines or indented too far, which must be refused.
"""

import json
import re
import shutil
import signal
import subprocess
from contextlib import contextmanager
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path

import pytest

from acceptance.browser import Browser, await_site, poll
from acceptance.pictures import take_picture
from acceptance.public import PASSWORD
from acceptance.table import row
from integration.harness import ROOT

FILES = Path(__file__).with_name("tutorial_files")
MONGODB = "mongodb:ms-packtpub-mongodb"
REPOSITORY = "manishsethis/docker-packtpub"
UP = r"\s+Up (Less than a second|\d+ seconds?|About a minute|\d+ minutes)\s+"


@pytest.fixture(scope="module")
def app_folder(cli, tmp_path_factory):
    """The example's application in a folder, the text's Dockerfile and Compose file beside it."""
    folder = shutil.copytree(FILES / "application", tmp_path_factory.mktemp(cli) / "app")
    shutil.copy2(FILES / "docker-compose.yml", folder)
    shutil.copytree(ROOT / "examples" / "cloud-native-app", folder / "cloud-native-app")
    return folder


@pytest.fixture(scope="module")
def subnet(cli):
    """The text's, unless something on this machine has it already."""
    routes = json.loads(subprocess.check_output(["ip", "-json", "route"]))
    taken = [IPv4Network(route["dst"]) for route in routes if route["dst"] != "default"]
    wanted = (IPv4Network(f"172.{number}.0.0/16") for number in (25, *range(40, 60)))
    return next(subnet for subnet in wanted if not any(map(subnet.overlaps, taken)))


@contextmanager
def in_the_foreground(client, line, folder):
    """Run a command until Ctrl-C; yield the file that has its output."""
    said = client.home / "said"
    with said.open("w") as out:
        process = subprocess.Popen(
            client.words(line),
            cwd=folder,
            env=client.environment,
            stdin=subprocess.DEVNULL,
            stdout=out,
            stderr=subprocess.STDOUT,
            # tests that a script started in the background have it ignored
            preexec_fn=lambda: signal.signal(signal.SIGINT, signal.default_int_handler),  # noqa: PLW1509
        )
        try:
            yield said
            process.send_signal(signal.SIGINT)
            status = process.wait(60)
        finally:
            process.kill()
            process.wait()
    assert status in (0, 130), said.read_text()


def _built(shown, steps, name):
    """Docker's client builds over the classic protocol here, `sampan` over BuildKit's."""
    if f" naming to docker.io/library/{name} done\n" in shown:
        assert not re.search(r"^#\d+ CACHED$", shown, re.MULTILINE), "it has never built before"
        return
    for number in range(1, steps + 1):
        assert f"Step {number}/{steps} : " in shown
    assert "Using cache" not in shown, "the machine has never built before"
    assert re.search(rf"Successfully built [0-9a-f]{{12}}\nSuccessfully tagged {name}\n", shown)


@row("B29")
def test_a_build_without_a_context_reports_what_is_missing(client):
    shown = client.run(f"docker build --tag {MONGODB}", folder=FILES / "mongodb", status=1)
    program = client.name
    assert f"{program}: '{program} build' requires 1 argument\n" in shown
    assert f"Usage:  {program} build [OPTIONS] PATH | URL | -\n" in shown


@row("B27", "B44")
def test_dockerfiles_with_an_invalid_line(client):
    for name, line, word in (("mongodb", 8, "7F0CEB10"), ("application", 10, "PYTHON3-PIP")):
        shown = client.run("docker build --tag it .", folder=FILES / f"{name}-as-printed", status=1)
        assert f"dockerfile parse error on line {line}: unknown instruction: {word}" in shown


@row("B25", "B27", "B29")
def test_mongodb_image(client):
    """With the key and the archive of the time, which the stand-in for ubuntu knows."""
    shown = client.run(f"docker build --tag {MONGODB} .", folder=FILES / "mongodb")
    _built(shown, 8, MONGODB)
    assert re.search("gpg: requesting key 7F0CEB10", shown)
    assert "Setting up mongodb-org " in shown
    settings = (f"json .Config.{name}" for name in ("Cmd", "Volumes", "ExposedPorts"))
    assert client.inspect(MONGODB, ".Author", ".Config.WorkingDir", *settings) == [
        "Harbour office <office@example.com>",
        "/data",
        '["mongod"]',
        '{"/data/db":{}}',
        '{"27017/tcp":{},"28017/tcp":{}}',
    ]


@row("B25", "B30")
def test_images_are_listed(client):
    assert re.search(r"\nmongodb(:| +)ms-packtpub-mongodb ", client.run("docker images"))
    assert client.list_images().keys() == {MONGODB, "ubuntu:latest"}


@row("B31")
def test_mongodb_runs_with_a_custom_command(client):
    shown = client.run(
        f"docker run -d -p 27017:27017 -p 28017:28017 --name mongodb {MONGODB} "
        "mongod --rest --httpinterface"
    )
    assert re.fullmatch(r"[0-9a-f]{64}\n", shown)
    (command,) = client.inspect("mongodb", "json .Config.Cmd")
    assert command == '["mongod","--rest","--httpinterface"]'


@row("B32")
def test_state_and_ports_of_mongodb(client):
    (line,) = client.run("docker ps").splitlines()[1:]
    ports = [f"0.0.0.0:{client.port(port)}->{port}/tcp" for port in (27017, 28017)]
    line = re.sub(r", \[::\]:\S+?/tcp", "", line)  # the same ones once more, if the host has IPv6
    assert re.search(UP + re.escape(", ".join(ports)) + r"\s+mongodb$", line), line


@row("B33")
def test_mongodb_s_page(client):
    port = client.port(28017)
    await_site(port, lambda: client.run("docker logs mongodb"))
    assert "<h1>mongod " in Browser(port).get("/")
    take_picture(f"http://127.0.0.1:{port}/")


@row("B28")
def test_anonymous_volume(client):
    (name,) = client.run("docker volume ls -q").split()
    (mount,) = json.loads(client.inspect("mongodb", "json .Mounts")[0])
    assert (mount["Name"], mount["Destination"]) == (name, "/data/db")


@row("B39")
def test_login(client):
    dialogue = {"Username": "manishsethis", "Password": PASSWORD, "Login Succeeded": ""}
    client.on_terminal("docker login", dialogue)


@row("B25", "B40", "B41", "B42")
def test_tag_push_and_pull_without_a_tag(client, public):
    client.run(f"docker tag {MONGODB} {REPOSITORY}")
    images = client.list_images()
    assert images[f"{REPOSITORY}:latest"] == images[MONGODB], "a tag is no image of its own"

    pushed = client.run(f"docker push {REPOSITORY}")
    assert "Using default tag: latest" in pushed
    assert "The push refers to repository [docker.io/" in pushed
    digest = re.search(r"^latest: digest: (sha256:[0-9a-f]{64}) size: \d+$", pushed, re.MULTILINE)
    assert digest, pushed
    page = public.call("GET", f"/r/{REPOSITORY}/tags")
    assert digest[1][:19] in page.body.decode()

    same = client.run(f"docker pull {REPOSITORY}")
    assert f"Status: Image is up to date for {REPOSITORY}:latest" in same
    client.run(f"docker rmi {REPOSITORY}")
    pulled = client.run(f"docker pull {REPOSITORY}")
    assert f"Digest: {digest[1]}" in pulled
    assert f"Status: Downloaded newer image for {REPOSITORY}:latest" in pulled


@row("B44", "B46")
def test_application_image(client, app_folder):
    shown = client.run("docker build --tag cloud-native-app:latest .", folder=app_folder)
    _built(shown, 15, "cloud-native-app:latest")
    command, variables = client.inspect("cloud-native-app", "json .Config.Cmd", "json .Config.Env")
    assert command == '["/bin/sh","-c","cd /app/ && /venv/bin/python app.py"]'
    assert '"DEBIAN_FRONTEND=noninteractive"' in variables
    assert "LANGUAGE" not in variables, "an export is over with its step"


@row("B45")
def test_add_does_what_copy_does(client, app_folder):
    trees = []
    for word in ("COPY", "ADD"):
        lines = f"FROM ubuntu:14.04\n{word} cloud-native-app/ /app/\n"
        (app_folder / word).write_text(lines)
        client.run(f"docker build -q -f {word} -t by-{word.lower()} .", folder=app_folder)
        look = "find /app -printf '%y %p %m %U\\n' -type f -printf '%s %T@\\n' | sort"
        trees.append(client.run(f'docker run --rm by-{word.lower()} sh -c "{look}"'))
        (app_folder / word).unlink()
    mode = (app_folder / "cloud-native-app/templates/page.html").stat().st_mode & 0o777
    assert f"f /app/templates/page.html {mode:o} 0\n" in trees[0]
    assert trees[0] == trees[1]
    client.run("docker rmi by-copy by-add")


@row("B47")
def test_the_application_runs(client):
    shown = client.run("docker run -d -p 5000:5000  --name=myapp  cloud-native-app:latest")
    assert re.fullmatch(r"[0-9a-f]{64}\n", shown)


@row("B26", "B48")
def test_two_containers(client):
    lines = client.run("docker ps").splitlines()[1:]
    assert [line.split()[-1] for line in lines] == ["myapp", "mongodb"]
    assert all(re.search(UP, line) for line in lines), lines
    assert f"0.0.0.0:{client.port(5000)}->5000/tcp" in lines[0]


@row("B49")
def test_the_application_s_page(client):
    """It has one before it has a database."""
    port = client.port(5000)
    await_site(port, lambda: client.run("docker logs myapp"))
    page = Browser(port).get("/")
    assert "<title>Cloud-native-app</title>" in page
    assert "Log in" in page
    take_picture(f"http://127.0.0.1:{port}/")


@row("B51")
def test_a_network_with_a_subnet(client, subnet):
    line = f"docker network create -d bridge --subnet {subnet} mynetwork"
    assert re.fullmatch(r"[0-9a-f]{64}\n", client.run(line))


@row("B52", "B53")
def test_running_containers_are_connected(client, subnet):
    assert client.run("docker network connect mynetwork myapp") == ""
    assert client.run("docker network connect mynetwork mongodb") == ""
    interfaces = client.run("docker exec myapp cat /proc/net/dev")
    assert {"eth0", "eth1"} <= set(re.findall(r"(\w+):", interfaces))
    assert "nameserver 127.0.0.11" in client.run("docker exec myapp cat /etc/resolv.conf")
    words = client.run("docker exec myapp getent hosts mongodb").split()
    assert IPv4Address(words[0]) in subnet


@row("B50")
def test_users_and_tweets(client):
    """Over the network, by the name of the other container."""
    browser = Browser(client.port(5000))
    browser.submit("/register", username="manish", password="ahoy")
    other = Browser(client.port(5000))
    assert "Wrong name" in other.submit("/login", username="manish", password="wrong")
    assert "Ahoy &lt;all&gt;" in browser.submit("/tweets", body="Ahoy <all>")
    (tweet,) = browser.json("/api/v1/tweets")["tweets_list"]
    assert (tweet["user"], tweet["body"]) == ("manish", "Ahoy <all>")


@row("B49", "B50")
def test_an_application_that_looks_for_mongodb_on_localhost(client):
    """It shares the other container's network: its loopback, addresses and ports."""
    client.run(
        "docker run -d --name=twin --network container:mongodb "
        "-e MONGO_URL=mongodb://localhost:27017/ cloud-native-app:latest"
    )
    (address,) = client.inspect("mongodb", ".NetworkSettings.Networks.bridge.IPAddress")
    await_site(5000, lambda: client.run("docker logs twin"), host=address)
    browser = Browser(5000, host=address)
    page = browser.submit("/login", username="manish", password="ahoy")
    assert "Ahoy &lt;all&gt;" in page
    client.run("docker rm -f twin")


@row("B54")
def test_addresses_of_several_containers(client, subnet, monkeypatch):
    """API 1.52 has dropped the text's `.NetworkSettings.IPAddress`."""
    monkeypatch.setitem(client.environment, "DOCKER_API_VERSION", "1.44")
    ids = " ".join(client.run("docker ps -q").split())

    def addresses(field: str) -> list[IPv4Address]:
        (line,) = client.inspect(ids, f" .NetworkSettings.{field}IPAddress ")
        return sorted(map(IPv4Address, line.splitlines()))

    on_bridge = addresses("")
    assert len(on_bridge) == 2
    assert not any(address in subnet for address in on_bridge), "it is the default bridge's address"
    assert addresses("Networks.mynetwork.") == [subnet[2], subnet[3]]


@row("B28")
def test_mongodb_data_outlives_its_container(client):
    (name,) = client.run("docker volume ls -q").split()
    client.run("docker rm -f mongodb")
    assert client.run("docker volume ls -q").split() == [name]
    client.run(f"docker run -d --name mongodb --network mynetwork -v {name}:/data/db {MONGODB}")
    port = client.port(5000)
    await_site(port, lambda: client.run("docker logs mongodb"), path="/api/v1/tweets")
    assert len(Browser(port).json("/api/v1/tweets")["tweets_list"]) == 1


@row("B60", "B61")
def test_a_second_tag_of_the_repository(client, public):
    name = f"{REPOSITORY}:cloud-native-app"
    assert client.run(f"docker tag cloud-native-app:latest {name}") == ""
    pushed = client.run(f"docker push {name}")
    assert re.search(r": (Layer already exists|Mounted from )", pushed), "on the same ubuntu"
    assert ": Pushed" in pushed
    assert "cloud-native-app: digest: sha256:" in pushed
    page = public.call("GET", f"/r/{REPOSITORY}/tags").body.decode()
    assert "cloud-native-app" in page
    assert "latest" in page


@row("B55")
def test_compose_is_available(client):
    shown = client.run("docker-compose version")
    assert re.match(r"Docker Compose version (v?\d+\.\d+|dev)", shown)


@row("B56")
def test_a_compose_file_that_is_misindented(client, app_folder):
    printed = FILES / "docker-compose-as-printed.yml"
    shown = client.run(f"docker-compose -f {printed} up", folder=app_folder, status=1)
    assert re.search("(line |L)6.*: mapping values are not allowed in this context", shown)


@row("B56", "B57", "B58", "B59")
def test_compose_brings_both_services_up(client, app_folder):
    client.run("docker rm -f myapp")
    port = client.port(5000)
    file = app_folder / "docker-compose.yml"
    file.write_text(file.read_text().replace("5000:5000", f"{port}:5000"))
    # a shell that is process 1 hands no SIGTERM on: without the option Ctrl-C takes ten seconds
    with in_the_foreground(client, "docker-compose up --timeout 1", app_folder) as said:
        await_site(port, said.read_text)
        lines = client.run("docker ps").splitlines()[1:]
        client.run("docker network connect mynetwork app-web-1")
        (tweet,) = Browser(port).json("/api/v1/tweets")["tweets_list"]
        poll(said.read_text, '"GET /api/v1/tweets ')
        poll(lambda: client.run("docker logs app-flask-1"), "Running on")
    rows = {line.split()[-1]: line for line in lines}
    assert set(rows) == {"app-web-1", "app-flask-1", "mongodb"}
    assert f"0.0.0.0:{port}->5000/tcp" in rows["app-web-1"]
    assert "->" not in rows["app-flask-1"], "only web publishes a port"
    assert tweet["body"] == "Ahoy <all>"

    shown = said.read_text()
    assert re.search("(Successfully tagged|naming to docker.io/library/) ?app-web:latest", shown)
    assert re.search("Network app_default +Created", shown)
    assert re.search("Attaching to (flask-1, web-1|web-1, flask-1)", shown)
    assert re.search(r"^web-1 +\| .*GET /api/v1/tweets ", shown, re.MULTILINE)
    volume = "{{range .Mounts}}{{.Type}} {{.Destination}}{{end}}"
    assert client.run(f"docker inspect --format '{volume}' app-web-1") == "volume /app\n"
    client.run("docker-compose down -v", folder=app_folder)
    assert len(client.run("docker ps -aq").split()) == 1
