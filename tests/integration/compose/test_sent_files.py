"""The files of a project travel to an engine whose machine lacks them; changed secrets count."""

import json

import pytest

from integration.compose.remote import open_laptop
from integration.harness import running_engine

WEB = {"image": "busybox", "command": "sleep 300", "stop_signal": "KILL"}
READ = "cat /etc/app.conf /site/a/page /settings /run/secrets/key"
HOOK = {"command": ["cp", "/etc/app.conf", "/seen/by-hook"]}


@pytest.fixture
def laptop(engine, tmp_path):
    with open_laptop(engine, tmp_path) as laptop:
        yield laptop
        laptop.sampan("compose", "-p", "shop", "down", "-v", "--rmi", "local", "--remove-orphans")
        assert "shop-files" not in laptop.sampan("images").stdout


def define(laptop, **keys):
    files = {"secrets": {"key": {"file": "key"}}, "configs": {"settings": {"file": "settings"}}}
    project = {"services": {"web": WEB | keys}, "volumes": {"seen": {}}, **files}
    laptop.write("compose.yaml", json.dumps(project))


def write_all(laptop, text):
    for name in ("app.conf", "site/a/page", "settings", "key"):
        laptop.write(name, text)


def define_all(laptop, **keys):
    volumes = ["./app.conf:/etc/app.conf:ro", "./site:/site:ro", "seen:/seen"]
    define(laptop, volumes=volumes, secrets=["key"], configs=["settings"], **keys)
    write_all(laptop, "1")


def read(laptop, script=READ):
    return laptop.sampan("exec", "shop-web-1", "sh", "-c", script).stdout


def test_files_are_uploaded_and_a_rollback_restores_the_previous_files(laptop):
    define_all(laptop, pre_start=[HOOK], **{"x-sampan": {"update": {"monitor": "0s"}}})
    (laptop.path / "app.conf").mkdir(parents=True)  # as an earlier deploy has left it
    laptop.sampan("compose", "up", "-d")
    assert read(laptop) == "1111"
    write_all(laptop, "1")
    assert "Sending" not in laptop.sampan("compose", "up", "-d").stderr
    laptop.sampan("compose", "--dry-run", "up", "-d")

    laptop.write("key", "2")
    assert "secret key changed" in laptop.sampan("compose", "--dry-run", "up", status=2).stdout
    write_all(laptop, "2")
    assert "its files changed" in laptop.sampan("compose", "--dry-run", "up", status=2).stdout
    laptop.sampan("compose", "up", "-d")
    assert read(laptop, f"{READ} /seen/by-hook") == "22222"
    laptop.sampan("image", "prune", "-f")
    laptop.sampan("compose", "rollback")
    assert read(laptop) == "1111"
    assert [path.name for path in laptop.path.iterdir()] == ["app.conf"]


def test_no_empty_directory_replaces_a_sent_file(laptop):
    define_all(laptop)
    laptop.sampan("compose", "up", "-d")
    (laptop.folder / "app.conf").unlink()
    assert "neither on this machine" in laptop.sampan("compose", "up", "-d", status=1).stderr


def test_create_and_run_send_files_through_a_mounted_socket(engine, laptop):
    laptop.environment["DOCKER_HOST"] = engine.host
    define_all(laptop, user="1000")
    (laptop.folder / "key").write_bytes(b"\xff")
    laptop.sampan("compose", "create")
    laptop.sampan("compose", "start")
    assert read(laptop, f"{READ} | od -An -tx1").split() == ["31", "31", "31", "ff"]
    write_all(laptop, "2")
    assert laptop.sampan("compose", "run", "--rm", "web", *READ.split()).stdout == "2222"


def test_a_path_that_exists_on_the_server_is_mounted_from_the_server(engine, laptop):
    laptop.environment["DOCKER_HOST"] = engine.host
    define_all(laptop)
    laptop.sampan("compose", "up", "-d")
    laptop.path.mkdir()
    for name in ("app.conf", "key"):
        (laptop.path / name).write_text("s")
    laptop.sampan("compose", "up", "-d")
    assert read(laptop) == "s11s"


@pytest.mark.parametrize("exists_on_server", [True, False])
def test_a_directory_with_only_a_placeholder_is_not_sent(laptop, exists_on_server):
    define(laptop, volumes=["./certs:/certs:ro"])
    laptop.write("certs/.gitkeep", "")
    if exists_on_server:
        (laptop.path / "certs").mkdir(parents=True)
    laptop.sampan("compose", "up", "-d")
    (laptop.path / "certs/later").write_text("from the server")
    assert read(laptop, "cat /certs/later") == "from the server"


def test_a_placeholder_is_sent_if_the_mount_would_fail_without_it(laptop):
    mount = {"type": "bind", "source": "./certs", "target": "/certs", "read_only": True}
    define(laptop, volumes=[mount | {"bind": {"create_host_path": False}}])
    laptop.write("certs/.gitkeep", "")
    laptop.sampan("compose", "up", "-d")
    assert read(laptop, "ls -A /certs") == ".gitkeep\n"


def test_a_copy_that_hides_the_servers_empty_directory_is_announced_once(laptop):
    define(laptop, volumes=["./certs:/certs:ro"])
    laptop.write("certs/README", "filled by certbot")
    (laptop.path / "certs").mkdir(parents=True)
    assert "is mounted instead" in laptop.sampan("compose", "up", "-d").stderr
    assert "is mounted instead" not in laptop.sampan("compose", "up", "-d").stderr


@pytest.mark.timeout(300)
def test_a_backup_brings_the_sent_files_to_another_engine(tmp_path):
    repository = tmp_path / "repository"
    (tmp_path / "secret").write_text("a key of the test")
    key = ("--key-file", tmp_path / "secret")
    with running_engine() as first, open_laptop(first, tmp_path) as laptop:
        laptop.environment["DOCKER_HOST"] = first.host
        define_all(laptop)
        laptop.sampan("compose", "up", "-d")
        saved = first.sampan("backup", "--to", repository, "--schedule", "off", *key, timeout=200)
        assert "isn't on this machine" in saved.stdout + saved.stderr
    with running_engine(busybox=False) as second:
        second.sampan("restore", "--from", repository, *key, timeout=200)
        assert second.sampan("exec", "shop-web-1", *READ.split()).stdout == "1111"


def test_writable_mounts_are_never_uploaded(engine, laptop):
    laptop.environment["DOCKER_HOST"] = engine.host
    write_all(laptop, "1")
    define(laptop, volumes=["./app.conf:/etc/app.conf"])
    assert "add :ro" in laptop.sampan("compose", "up", "-d", status=1).stderr
    define(laptop, secrets=["key"], read_only=True)
    assert "read-only container" in laptop.sampan("compose", "up", "-d", status=1).stderr
    assert "shop" not in laptop.sampan("network", "ls").stdout
    define(laptop, volumes=["./site:/site", "./site/a:/shown:ro"])
    warnings = laptop.sampan("compose", "up", "-d").stderr
    assert "a writable directory is treated as data" in warnings
    assert "service web may write to it" in warnings
    assert read(laptop, "find /site /shown -type f") == ""


def test_a_changed_secret_or_inline_config_is_applied(project):
    files = "secrets: {pw: {environment: PW}}\nconfigs: {conf: {content: '${CONF:-a}'}}"
    project.define(files, web="secrets: [pw], configs: [conf]")

    def apply(**variables):
        project.run("up", "-d", **variables)
        return project.run("exec", "-T", "web", "cat", "/run/secrets/pw", "/conf").stdout

    assert apply(PW="first") == "firsta"
    assert apply(PW="second") == "seconda"
    assert apply(PW="second", CONF="b") == "secondb"
    before = project.ids()
    assert apply(CONF="b") == "secondb"  # without the variable nothing is known to differ
    assert project.ids() == before


def test_a_secret_or_config_whose_file_was_replaced_is_applied(project, tmp_path):
    def save(name, text):
        """Save a file as git and most editors do."""
        (tmp_path / "draft").write_text(text)
        (tmp_path / "draft").rename(tmp_path / name)

    def apply():
        project.run("up", "-d")
        return project.run("exec", "-T", "web", "cat", "/run/secrets/pw", "/conf").stdout

    files = (
        f"secrets: {{pw: {{file: {tmp_path}/pw}}}}\nconfigs: {{conf: {{file: {tmp_path}/conf}}}}"
    )
    project.define(files, web="secrets: [pw], configs: [conf]")
    save("pw", "1")
    save("conf", "a")
    assert apply() == "1a"
    before = project.ids()
    save("pw", "1")
    assert apply() == "1a"
    assert project.ids() == before
    save("pw", "2")
    assert apply() == "2a"
    save("conf", "bb")
    assert apply() == "2bb"
