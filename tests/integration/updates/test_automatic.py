"""Containers with the label org.sampan.update follow their images in a registry."""

import json
import time

import pytest

from integration.harness import BUSYBOX, busybox_rootfs, eventually, running_engine
from integration.scripted_registry import Handler, ScriptedRegistry, digest_of, layer_tar

QUICK = ("-l", "org.sampan.update.monitor=1s", "--stop-signal", "KILL")


class WithTags(Handler):
    def answer(self, body, *more, **options):
        is_index = b'"manifests"' in body[:200]
        super().answer(body, *([json.loads(body)["mediaType"]] if is_index else more), **options)

    def do_GET(self):  # noqa: N802 - the name in its base
        if "/tags/list" not in self.path:
            super().do_GET()
            return
        name = self.path.split("/")[2]
        keys = [key.split("/") for key in list(self.server.registry.manifests) if ":" not in key]
        self.answer(
            json.dumps({"tags": [tag for repository, tag in keys if repository == name]}).encode()
        )


class Releasing(ScriptedRegistry):
    def __init__(self):
        super().__init__()
        self.serve_with(WithTags)
        self._base = busybox_rootfs()

    def serve_with(self, handler):
        self._server.RequestHandlerClass = handler

    def release(self, name, word, then="exec sleep 600"):
        """Publish `name`, with its tag, as an image that prints `word`."""
        self.add("staged", self._base, layer_tar({"main": f"echo {word}; {then}".encode()}))
        manifest = self.manifests["staged/latest"]
        repository, _, tag = name.partition(":")
        self.manifests[f"{repository}/{digest_of(manifest)}"] = manifest
        self.manifests[f"{repository}/{tag}"] = manifest
        return f"{self.host}/{name}"


@pytest.fixture(scope="module")
def eager_engine():
    with running_engine("--update-interval", "1s") as running:
        yield running


@pytest.fixture
def engine(eager_engine):
    yield eager_engine
    eventually(lambda: "updating" not in eager_engine.sampan("updates").stdout)
    eager_engine.remove_containers()


@pytest.fixture
def registry():
    with Releasing() as running:
        yield running


def run(engine, name, image, **labels):
    words = [f"--label=org.sampan.{key.replace('_', '-')}={text}" for key, text in labels.items()]
    engine.sampan("run", "-d", "--name", name, *QUICK, *words, image, "sh", "/main")


def make_readiness_flags(release_file):
    """Return `run` flags with which every version but "one" is unready until the file exists."""
    release_file.parent.mkdir()
    return (
        f"--volume={release_file.parent}:/flags:ro",
        f"--health-cmd=grep -q one /main || test -e /flags/{release_file.name}",
        "--health-start-period=10m",
        "--health-start-interval=200ms",
    )


def await_word(engine, name, word):
    def is_there():
        time.sleep(0.3)
        return engine.sampan("logs", name, check=False).stdout == f"{word}\n"

    eventually(is_there)


def list_updates(engine):
    rows = map(json.loads, engine.sampan("updates", "--format", "json").stdout.splitlines())
    return {row["Name"]: row for row in rows}


def inspect(engine, name, template):
    return engine.sampan("inspect", "-f", template, name).stdout.strip()


def test_a_broken_digest_is_undone_and_not_tried_again(engine, registry):
    image = registry.release("app:latest", "one")
    run(engine, "app", image, update="digest", **{"update.monitor": "3s"})
    first = inspect(engine, "app", "{{.Id}} {{.Image}}").split()
    assert list_updates(engine)["app"]["Status"] == "up to date"
    registry.release("app:latest", "broken", "exit 3")
    eventually(lambda: "update.not_possible" in engine.log.read_text())
    engine.restart()
    assert list_updates(engine)["app"]["Status"].startswith("failed, not tried again: ")
    assert [inspect(engine, name, "{{.Id}}") for name in ("app", image)] == first
    registry.release("app:latest", "two")
    await_word(engine, "app", "two")
    eventually(lambda: list_updates(engine)["app"]["Status"] == "up to date")
    assert inspect(engine, "app", "{{.Config.Image}} {{.Image}}").split() == [
        image,
        inspect(engine, image, "{{.Id}}"),
    ]


def test_an_update_interrupted_by_a_kill_is_retried(engine, registry):
    image = registry.release("cut:latest", "one")
    release_file = engine.home / "cut/ready"
    options = ("--name=cut", "-lorg.sampan.update=digest", *make_readiness_flags(release_file))
    engine.sampan("run", "-d", *options, *QUICK, image, "sh", "/main")
    successor = inspect(engine, "cut", "{{.Id}}")[:12] + "_cut"
    registry.release("cut:latest", "two")
    await_word(engine, successor, "two")
    engine.restart()
    release_file.touch()
    await_word(engine, "cut", "two")
    eventually(lambda: inspect(engine, "cut", "{{.Image}}") == inspect(engine, image, "{{.Id}}"))


def test_versions_are_followed_and_every_wait_has_its_reason(engine, registry):
    image = registry.release("web:1.0.0", "old")
    hour = time.localtime().tm_hour
    window = f"{(hour + 2) % 24}:00-{(hour + 3) % 24}:00"
    run(engine, "cooling", image, update="minor", cooldown="3d")
    run(engine, "night", image, update="minor", update_window=window)
    run(engine, "wrong", image, update="newest")
    run(engine, "patched", image, update="patch")
    engine.sampan("create", "--name", "idle", "-l", "org.sampan.update=minor", image)
    engine.sampan("commit", "-c", "LABEL org.sampan.update=digest", "idle", "labelled")
    engine.sampan("create", "--name", "by-image", "labelled")
    engine.sampan("create", "--name", "plain", BUSYBOX)
    for tag in ("2.0.0", "1.1.0", "1.0.1"):
        registry.release(f"web:{tag}", tag)
    await_word(engine, "patched", "1.0.1")
    assert inspect(engine, "patched", "{{.Config.Image}}").endswith("/web:1.0.1")
    rows = list_updates(engine)
    assert set(rows) == {"cooling", "night", "wrong", "patched", "idle"}
    assert rows["cooling"]["Next"].startswith("1.1.0@")
    assert rows["cooling"]["Status"].startswith("waits: the cooldown ends in ")
    assert rows["night"]["Status"] == f"waits for the window {window}"
    assert rows["idle"]["Status"] == "waits: the container is created"
    assert "must be digest, minor, patch or /REGEX/" in rows["wrong"]["Status"]


def test_a_namespace_owner_and_its_sidecar_are_updated_together(engine, registry):
    image = registry.release("pair:latest", "one")
    run(engine, "vpn", image, update="digest")
    shared = ("--network", "container:vpn", "-l", "org.sampan.update=digest", *QUICK)
    engine.sampan("run", "-d", "--name", "app", *shared, image, "sh", "/main")
    registry.release("pair:latest", "two")

    def read(name):
        script = "cat /main; readlink /proc/1/ns/net"
        return engine.sampan("exec", name, "sh", "-c", script, check=False).stdout

    await_word(engine, "vpn", "two")
    wanted = read("vpn")
    assert wanted.startswith("echo two")
    eventually(lambda: time.sleep(0.3) or read("app") == wanted)


def test_a_namespace_owner_need_not_listen_on_the_ports_of_its_sidecars(engine, registry):
    image = registry.release("tunnel:latest", "one")
    run(engine, "tunnel", image, update="digest", **{"update.timeout": "1s"})
    shared = ("--network", "container:tunnel", *QUICK)
    script = "httpd -p 9091; echo listening; exec sleep 600"
    engine.sampan("run", "-d", "--name", "site", *shared, BUSYBOX, "sh", "-c", script)
    await_word(engine, "site", "listening")
    registry.release("tunnel:latest", "two")
    await_word(engine, "tunnel", "two")


def test_a_volume_is_retained_when_the_new_image_no_longer_declares_it(engine, registry):
    image = f"{registry.host}/store:1.0.0"
    engine.sampan("create", "--name", "base", registry.release("store:0.1.0", "one"))
    engine.sampan("commit", "-c", "VOLUME /data", "base", image)
    registry.release("store:1.0.1", "two")
    labels = ("-l", "org.sampan.update=patch", *QUICK)
    engine.sampan("create", "--name", "store", *labels, image, "sh", "/main")
    mounts = "{{range .Mounts}}{{.Name}}:{{.Destination}}{{end}}"
    before = inspect(engine, "store", mounts)
    assert before.endswith(":/data")
    engine.sampan("start", "store")
    await_word(engine, "store", "two")
    assert inspect(engine, "store", mounts) == before


def test_an_update_waits_while_a_mounted_path_is_gone(engine, registry, tmp_path):
    checkout = tmp_path / "checkout"
    (checkout / "pages").mkdir(parents=True)
    (checkout / "pages/index.html").write_text("home")
    (checkout / "app.conf").write_text("private")
    mounts = [f"-v{checkout}/{name}:/{name}:ro" for name in ("empty", "pages", "app.conf")]
    image = registry.release("site:latest", "one")
    options = ("--name=site", "-lorg.sampan.update=digest", *QUICK, *mounts)
    engine.sampan("run", "-d", *options, image, "sh", "/main")
    checkout.rename(tmp_path / "moved")
    registry.release("site:latest", "two")
    refusal = f"no longer has {checkout}/app.conf, {checkout}/pages, which site"
    eventually(lambda: checkout.exists() or refusal in engine.log.read_text())
    assert not checkout.exists()
    assert engine.sampan("exec", "site", "cat", "/app.conf").stdout == "private"


def test_an_update_waits_while_a_device_is_gone(engine, registry, tmp_path):
    stick = tmp_path / "stick"
    stick.symlink_to("/dev/null")
    image = registry.release("radio:latest", "one")
    options = ("--name=radio", "-lorg.sampan.update=digest", "-v/data", *QUICK)
    engine.sampan("run", "-d", *options, f"--device={stick}:/dev/stick", image, "sh", "/main")
    stick.unlink()
    registry.release("radio:latest", "two")
    eventually(lambda: str(stick) in engine.log.read_text())
    engine.sampan("exec", "radio", "true")
