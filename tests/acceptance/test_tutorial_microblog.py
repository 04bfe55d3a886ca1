"""The microblog tutorial: one container, then MySQL and Elasticsearch beside it, then the registry.

Each test goes on where the one before it stopped, on one machine that had no image at first. The
files are those of examples/microblog; as in the tutorial they are built on python:3.6-alpine, and
the first image has no MySQL driver and a boot.sh that doesn't wait for a database.
"""

import http.client
import json
import re
import shutil
import time
from functools import partial
from urllib.parse import urlsplit

import pytest

from acceptance.browser import Browser, await_site, poll, sign_in
from acceptance.client import Client
from acceptance.pictures import take_picture
from acceptance.public import PASSWORD
from acceptance.table import row
from integration.harness import ROOT

FIRST_BOOT = """#!/bin/sh
source venv/bin/activate
flask db upgrade
flask translate compile
exec gunicorn -b :5000 --access-logfile - --error-logfile - microblog:app
"""
MAIL = {
    "SECRET_KEY": "my-secret-key",
    "MAIL_SERVER": "smtp.googlemail.com",
    "MAIL_PORT": "587",
    "MAIL_USE_TLS": "true",
    "MAIL_USERNAME": "me@gmail.example",
    "MAIL_PASSWORD": "my-gmail-password",
}
DATABASE = "mysql+pymysql://microblog:my-database-password@dbserver/microblog"
WITH_MYSQL = f"--link mysql:dbserver -e DATABASE_URL={DATABASE}"
MYSQL = (
    "docker run --name mysql -d -e MYSQL_RANDOM_ROOT_PASSWORD=yes -e MYSQL_DATABASE=microblog "
    "-e MYSQL_USER=microblog -e MYSQL_PASSWORD=my-database-password mysql/mysql-server:5.7"
)
ELASTICSEARCH = (
    "docker run --name elasticsearch -d -p 9200:9200 -p 9300:9300 --rm "
    '-e "discovery.type=single-node" docker.elastic.co/elasticsearch/elasticsearch-oss:6.1.1'
)
WORDS = "FROM RUN WORKDIR COPY RUN RUN RUN COPY COPY COPY RUN ENV RUN USER EXPOSE ENTRYPOINT"
DRIVER = "RUN venv/bin/pip install gunicorn pymysql"
RUN = "docker run --name microblog -d -p 8000:5000 --rm"
SETTINGS = " ".join(f"-e {name}={value}" for name, value in MAIL.items())


def read_dockerfile() -> str:
    """Return the example's Dockerfile with the tutorial's base image."""
    dockerfile = (ROOT / "examples/microblog/Dockerfile").read_text()
    return re.sub(r"^FROM .*", "FROM python:3.6-alpine", dockerfile)


def read_steps(shown: str) -> list[str]:
    """Return each step's instruction with its output, from a classic or a BuildKit build."""
    if steps := re.split(r"^Step \d+/\d+ : ", shown, flags=re.MULTILINE)[1:]:
        return steps
    begun = re.findall(r"^(#\d+) \[ *(\d+)/\d+\] (.*)", shown, re.MULTILINE)
    return [
        "\n".join([instruction, *re.findall(f"^{mark} .*", shown, re.MULTILINE)])
        for mark, _, instruction in sorted(set(begun), key=lambda step: int(step[1]))
    ]


def first_answers(port: int) -> list[tuple[int, str]]:
    """Return the statuses and redirections that somebody gets who isn't signed in."""
    responses = []
    path = "/"
    while path:
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=20)
        connection.request("GET", path)
        answer = connection.getresponse()
        target = urlsplit(answer.getheader("Location", ""))
        connection.close()
        responses.append((answer.status, target.path))
        path = target.path and f"{target.path}?{target.query}"
    return responses


def exit_code(client: Client, container: str) -> str:
    """Read it from the events: with --rm nothing else is left of a container."""
    ended = f"docker events --since 10m --until {time.time():.6f} --filter event=die"
    wanted = "--format '{{.Actor.Attributes.exitCode}}'"
    return client.run(f"{ended} --filter container={container} {wanted}").strip()


def serve(client, words="", image="microblog:latest"):
    """Run the site, and return its container's id once it answers."""
    started = client.run(f"{RUN} {words} {image}")
    await_site(client.port(8000), lambda: client.run("docker logs microblog"))
    return started


@pytest.fixture(scope="module")
def source(cli, tmp_path_factory):
    folder = tmp_path_factory.mktemp(cli) / "microblog"
    return shutil.copytree(ROOT / "examples" / "microblog", folder)


@pytest.fixture(scope="module")
def account(cli):
    return f"readerof{cli}"


@row("A01")
def test_version_of_client_and_server(client):
    shown = client.run("docker version")
    labels = ("Version:", "API version:", "Git commit:", "Built:", "OS/Arch:")
    client_part, server_part = shown.split("Server:")
    assert client_part.startswith("Client:")
    assert all(label in client_part for label in labels)
    assert all(label in server_part for label in (*labels, "Go version:", "Experimental:"))
    assert "minimum version 1." in server_part
    assert re.search(r"Built: +\w{3} \w{3} +\d+ [\d:]{8} 20\d\d", server_part)


@row("A03", "A04", "A08", "A21")
def test_the_image_is_built_in_16_steps(client, source):
    recipe = read_dockerfile()
    assert DRIVER in recipe
    (source / "Dockerfile").write_text(recipe.replace(" pymysql", ""))
    (source / "boot.sh").write_text(FIRST_BOOT)
    assert client.run("docker images -q") == ""
    shown = client.run("docker build -t microblog:latest .", folder=source)
    words = [step.split()[0] for step in read_steps(shown)]
    if client.name == "sampan":  # BuildKit's protocol shows only the steps that make files
        assert words == re.findall("FROM|RUN|WORKDIR|COPY", WORDS)
        assert "naming to docker.io/library/microblog:latest done" in shown
        return
    assert words == WORDS.split()
    assert "Pulling from library/python" in shown
    assert "Downloaded newer image for python:3.6-alpine" in shown
    assert re.search(r"^Successfully built [0-9a-f]{12}$", shown, re.MULTILINE)
    assert "Successfully tagged microblog:latest" in shown


@row("A09")
def test_both_images_are_listed(client):
    assert client.list_images().keys() == {"microblog:latest", "python:3.6-alpine"}
    shown = client.run("docker images")
    assert re.match("(REPOSITORY +TAG +IMAGE ID +CREATED +SIZE|IMAGE +ID +DISK USAGE)", shown)
    assert re.search(r"^microblog(:| +)latest +[0-9a-f]{12} .* [1-9][\d.]+MB", shown, re.MULTILINE)


@row("A02")
def test_an_image_made_by_hand(client):
    client.on_terminal(
        "docker run -it --name by-hand python:3.6-alpine /bin/sh",
        {"# ": "mkdir /site && echo made by hand > /site/note; exit"},
    )
    image = client.run("docker commit by-hand snapshot").strip()
    assert re.fullmatch("sha256:[0-9a-f]{64}", image)
    assert client.run("docker run --rm snapshot cat /site/note") == "made by hand\n"
    client.run("docker rm by-hand")
    client.run("docker rmi snapshot")


@row("A10", "A05", "A07", "A11")
def test_the_container_serves_the_site(client):
    started = serve(client)
    port = client.port(8000)
    assert re.fullmatch("[0-9a-f]{64}\n", started)
    assert first_answers(port) == [(302, "/auth/login"), (200, "")]
    heading, line = client.run("docker ps").splitlines()
    assert re.sub(" {2,}", "|", heading) == "CONTAINER ID|IMAGE|COMMAND|CREATED|STATUS|PORTS|NAMES"
    assert line.startswith(started[:12])
    assert line.endswith(" microblog")
    for part in ("microblog:latest", '"./boot.sh"', " Up ", f"0.0.0.0:{port}->5000/tcp"):
        assert part in line
    written = client.run("docker logs microblog")
    assert "Context impl SQLiteImpl" in written, "flask db upgrade, boot.sh's first line"
    assert "compiling catalog" in written, "flask translate compile, its second"
    assert "Listening at: http://0.0.0.0:5000" in written, "gunicorn's error log"
    assert '"GET /auth/login' in written, "gunicorn's access log"
    assert "gunicorn" in client.run("docker exec microblog cat /proc/1/cmdline"), "exec'd"


@row("A12", "A06", "A14")
def test_stop_shuts_down_the_site_and_discards_its_data(client):
    sign_in(client.port(8000), "susan", register=True)
    short = client.run("docker ps -q").strip()
    assert re.fullmatch("[0-9a-f]{12}", short)
    assert client.run(f"docker stop {short}") == f"{short}\n"
    assert client.run("docker ps -a -q") == "", "--rm"
    assert exit_code(client, short) == "0", "PID 1 took SIGTERM: it is gunicorn"


@row("A13", "A14")
def test_settings_come_from_the_environment_and_no_data_persists(client):
    serve(client, SETTINGS)
    lines = client.run("docker exec microblog env").splitlines()
    environment = dict(line.split("=", 1) for line in lines)
    assert environment.items() >= MAIL.items()
    assert environment["FLASK_APP"] == "microblog.py", "from the image"
    browser = Browser(client.port(8000))
    page = browser.submit("/auth/login", username="susan", password="pw")
    assert "Invalid username or password" in page, "gone with the first container"
    client.run("docker stop microblog")


@row("A15")
def test_mysql_with_a_root_password_of_its_own(client):
    """It stops in the midst of its first start: what comes now has to wait for it."""
    client.run(MYSQL)
    poll(partial(client.run, "docker logs mysql"), "GENERATED ROOT PASSWORD: ")
    client.run("docker pause mysql")
    assert "Starting the server" not in client.run("docker logs mysql")
    ports = client.run("docker ps --filter name=mysql --format '{{.Ports}}'")
    assert ports == "3306/tcp, 33060/tcp\n", "not published"
    assert "mysql/mysql-server:5.7" in client.list_images()


@row("A16", "A17")
def test_the_second_build_is_cached_up_to_the_changed_step(client, source):
    (source / "Dockerfile").write_text(read_dockerfile())
    shutil.copy(ROOT / "examples/microblog/boot.sh", source / "boot.sh")
    old = client.run("docker images -q microblog").strip()
    shown = client.run("docker build -t microblog:latest .", folder=source)
    steps = read_steps(shown)
    cached = [n for n, text in enumerate(steps[1:], 2) if re.search("Using cache|CACHED", text)]
    assert cached == [2, 3, 4, 5, 6]
    assert steps[6].startswith(DRIVER)
    assert client.run("docker images -q microblog").strip() != old
    assert re.search(rf"\n(<none> +<none>|<untagged>) +{old} ", client.run("docker images -a"))
    assert client.run("docker images -q --filter dangling=true").split() == [old]


@row("A19", "A18", "A06", "A23")
def test_the_site_waits_for_its_database(client):
    client.run(f"{RUN} {SETTINGS} {WITH_MYSQL} microblog:latest")
    impatient = client.run(f"docker run -d {WITH_MYSQL} microblog:latest").strip()
    waits = "Upgrade command failed, retrying in 5 secs..."
    for name in ("microblog", impatient):
        written = poll(partial(client.run, f"docker logs {name}"), waits)
        assert "Traceback (most recent call last):" in written, "of flask db upgrade"
    client.run(f"docker stop -t 1 {impatient}")
    assert exit_code(client, impatient) == "137", "a shell as PID 1 doesn't hear SIGTERM"
    client.run(f"docker rm {impatient}")

    client.run("docker unpause mysql")
    written = poll(lambda: client.run("docker logs microblog"), "Listening at: ")
    assert written.index(waits) < written.index("Running upgrade")
    sign_in(client.port(8000), "ann", register=True)


@row("A18")
def test_the_link_is_in_hosts_and_environment(client):
    server, address = client.inspect("mysql", ".Id", ".NetworkSettings.Networks.bridge.IPAddress")
    hosts = client.run("docker exec microblog cat /etc/hosts")
    assert re.search(rf"^{address}\s+dbserver {server[:12]} mysql$", hosts, re.MULTILINE)
    environment = set(client.run("docker exec microblog env").splitlines())
    assert environment >= {
        f"DBSERVER_PORT=tcp://{address}:3306",
        f"DBSERVER_PORT_3306_TCP=tcp://{address}:3306",
        f"DBSERVER_PORT_3306_TCP_ADDR={address}",
        "DBSERVER_PORT_3306_TCP_PORT=3306",
        "DBSERVER_PORT_3306_TCP_PROTO=tcp",
        "DBSERVER_NAME=/microblog/dbserver",
        "DBSERVER_ENV_MYSQL_DATABASE=microblog",
    }


@row("A14")
def test_mysql_data_outlives_the_site_container(client):
    client.run("docker stop microblog")
    name = serve(client, WITH_MYSQL)
    sign_in(client.port(8000), "ann")
    conflict = client.run(f"{RUN} microblog:latest", status=125)
    assert 'Conflict. The container name "/microblog" is already in use by container' in conflict
    assert name.strip() in conflict
    client.run("docker stop microblog")


@row("A20", "A21")
def test_elasticsearch_of_another_registry(client):
    shown = client.run(ELASTICSEARCH)
    assert "Pulling from elasticsearch/elasticsearch-oss" in shown
    assert "docker.elastic.co/elasticsearch/elasticsearch-oss:6.1.1" in client.list_images()
    await_site(client.port(9200), lambda: client.run("docker logs elasticsearch"))
    assert Browser(client.port(9200)).json("/")["version"]["number"] == "6.1.1"
    assert client.run("docker port elasticsearch 9300").startswith(f"0.0.0.0:{client.port(9300)}")
    assert "discovery.type=single-node" in client.run("docker exec elasticsearch env").splitlines()


@row("A22", "A05")
def test_the_whole_site_with_search(client):
    search = "--link elasticsearch:elasticsearch -e ELASTICSEARCH_URL=http://elasticsearch:9200"
    serve(client, f"{SETTINGS} {WITH_MYSQL} {search}")
    port = client.port(8000)
    hosts = client.run("docker exec microblog cat /etc/hosts")
    assert re.search(r"\selasticsearch [0-9a-f]{12}$", hosts, re.MULTILINE)
    ann = sign_in(port, "ann")
    bob = sign_in(port, "bob", register=True)
    assert "Your post is now live" in ann.submit("/index", post="Ships in the harbour")
    ann.submit("/index", post="Trains at the station")
    response = bob.get("/search?q=harbour")
    assert "Ships in the harbour" in response
    assert "Trains" not in response
    assert "Iniciar sesión" in Browser(port, language="es").get("/"), "flask translate compile"
    take_picture(f"http://127.0.0.1:{port}/")


@row("A15")
def test_mysql_reports_healthy(client):
    poll(lambda: client.run("docker ps --filter name=mysql"), "(healthy)")


@row("A23")
def test_the_log_has_the_traceback_of_a_failed_request(client):
    before = client.run("docker logs microblog")
    client.run("docker stop mysql")
    with pytest.raises(OSError, match="500"):
        Browser(client.port(8000)).submit("/auth/login", username="ann", password="pw")
    # gunicorn writes the access log after it has sent the response.
    written = poll(partial(client.run, "docker logs microblog"), '"POST /auth/login HTTP/1.1" 500')
    assert written.startswith(before)
    failed = written.removeprefix(before)
    assert "Exception on /auth/login [POST]" in failed
    assert "Traceback (most recent call last):" in failed
    assert "pymysql.err.OperationalError" in failed
    assert '"POST /auth/login HTTP/1.1" 500' in failed


@row("A15")
def test_the_mysql_volume_is_retained(client):
    (volume,) = client.run("docker volume ls -q").split()
    client.run("docker rm mysql")
    assert client.run("docker volume ls -q").split() == [volume]
    client.run("docker stop microblog elasticsearch")
    assert client.run("docker ps -a -q") == ""
    assert "No such container: microblog" in client.run("docker logs microblog", status=1)


@row("A24")
def test_an_account_is_created_in_the_web_ui(public, account):
    page = Browser(public.port).submit("/signup", name=account, password=PASSWORD)
    assert account in page


@row("A25")
def test_login_on_a_terminal(client, account):
    dialogue = {"Username": account, "Password": PASSWORD, "Login Succeeded": ""}
    client.on_terminal("docker login", dialogue)
    assert "https://index.docker.io/v1/" in (client.home / "config.json").read_text()


@row("A26")
def test_the_image_gets_a_second_tag(client, account):
    assert client.run(f"docker tag microblog:latest {account}/microblog:latest") == ""
    images = client.list_images()
    assert images[f"{account}/microblog:latest"] == images["microblog:latest"]


@row("A27", "A25")
def test_push_requires_login(client, public, account):
    shown = client.run(f"docker push {account}/microblog:latest")
    done = re.findall(r"^(\w{12}): (?:Pushed|Mounted from .+)$", shown, re.MULTILINE)
    layers = json.loads(client.inspect("microblog:latest", "json .RootFS.Layers")[0])
    assert set(done) == {layer.removeprefix("sha256:")[:12] for layer in layers}
    pushed = re.search(r"^latest: digest: (sha256:[0-9a-f]{64}) size: \d+$", shown, re.MULTILINE)
    assert pushed
    page = Browser(public.port).get(f"/r/{account}/microblog/tags")
    assert pushed[1][:19] in page
    removed = client.run("docker logout")
    assert "Removing login credentials for https://index.docker.io/v1/" in removed
    refused = client.run(f"docker push {account}/microblog:latest", status=1)
    assert "denied: requested access to the resource is denied" in refused


@row("A28", "A29", "A21")
def test_other_users_pull_and_run_the_image(cli, second_machine, account):
    other = Client(cli, second_machine.host, second_machine.home / "user")
    assert f"{account}/microblog" in other.run("docker search microblog")
    shown = other.run(f"docker pull {account}/microblog:latest")
    assert f"Status: Downloaded newer image for {account}/microblog:latest" in shown
    serve(other, image=f"{account}/microblog:latest")
    assert first_answers(other.port(8000)) == [(302, "/auth/login"), (200, "")]
    sign_in(other.port(8000), "carol", register=True)
    other.run("docker stop microblog")
