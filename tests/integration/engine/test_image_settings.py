"""What an image says of itself can't do what only who runs it may, nor make it unusable."""

import json

import pytest

from integration.engine.scenes import refuse, tidy
from integration.harness import busybox_rootfs, eventually
from integration.scripted_registry import digest_of, layer_tar
from support.tarballs import packed, symlink


def archive(config, links):
    """For `docker load`: busybox with links on top, and a configuration as nobody builds it."""
    layers = {"0.tar": ROOTFS, "1.tar": packed(*(symlink(*link) for link in links.items()))}
    digests = list(map(digest_of, layers.values()))
    spec = {
        "architecture": "amd64",
        "os": "linux",
        "config": {"Env": ["PATH=/bin"], "Cmd": ["sleep", "60"], **config},
        "rootfs": {"type": "layers", "diff_ids": digests},
    }
    manifest = [{"Config": "c.json", "RepoTags": ["odd:latest"], "Layers": list(layers)}]
    members = {"c.json": json.dumps(spec).encode(), "manifest.json": json.dumps(manifest).encode()}
    return layer_tar(layers | members)


ROOTFS = busybox_rootfs()


@pytest.fixture
def odd(engine):
    def load(config, **links):
        engine.docker("load", stdin=archive(config, links))
        return "odd"

    yield load
    tidy(engine)
    engine.docker("rmi", "-f", "odd")


@pytest.mark.parametrize("target", ["/proc", "/proc/sys", "proc/self"])
def test_a_symlink_cannot_redirect_a_mount_over_proc(engine, odd, target):
    image = odd({"Volumes": {"/x": {}}}, x=target)
    done = engine.docker("run", "--rm", image, "true", check=False)
    assert (done.returncode, "cannot be mounted because" in done.stderr) == (125, True)
    image = odd({}, x=target)
    for flags in (("-v", "/x"), ("--tmpfs", "/x")):
        done = engine.docker("run", "--rm", *flags, image, "true", check=False)
        assert (done.returncode, "cannot be mounted because" in done.stderr) == (125, True)


@pytest.mark.parametrize("path", ["/proc", "/proc/self/attr", "/x/../proc/sys"])
def test_an_image_cannot_mount_over_proc(engine, odd, path):
    """CVE-2019-16884, CVE-2019-19921."""
    assert "/proc" in refuse(engine.docker, "run", odd({"Volumes": {path: {}}}), "true", status=125)


def test_an_image_working_directory_never_resolves_to_a_host_directory(engine, odd, tmp_path):
    """CVE-2024-21626: a directory of the host that the runtime has left open."""
    secret = tmp_path / "secret"
    secret.write_text("only on the host")
    from_any_depth = f"{'../' * 20}{secret}"
    for descriptor in range(3, 12):
        image = odd({"WorkingDir": f"/proc/self/fd/{descriptor}"})
        done = engine.docker("run", "--rm", image, "cat", from_any_depth, check=False)
        assert "only on the host" not in done.stdout


def test_an_unknown_stop_signal_falls_back_to_the_default(engine, odd):
    image = odd({"StopSignal": "NOSUCH"})
    trap = "trap 'exit 7' TERM; echo ready; while :; do sleep 0.05; done"
    engine.docker("run", "-d", "--name", "cc", image, "sh", "-c", trap)
    eventually(lambda: engine.docker("logs", "cc").stdout == "ready\n")
    engine.docker("stop", "cc")
    assert engine.docker("inspect", "-f", "{{.State.ExitCode}}", "cc").stdout == "7\n"


def test_a_health_check_of_an_unknown_type_is_ignored(engine, odd):
    engine.docker("run", "-d", "--name", "cc", odd({"Healthcheck": {"Test": ["WHAT"]}}))
    assert engine.docker("inspect", "-f", "{{.State.Health}}", "cc").stdout == "<nil>\n"


def test_an_image_cannot_set_the_unhealthy_action(engine, odd):
    """The check fails at once: with the image's label the container would be gone by then."""
    check = {"Test": ["CMD", "false"], "Interval": 50_000_000, "Retries": 1}
    image = odd({"Healthcheck": check, "Labels": {"org.sampan.health-on-failure": "kill"}})
    engine.docker("run", "-d", "--name", "cc", image)
    engine.docker("run", "-d", "--name", "dd", "-l", "org.sampan.health-on-failure=kill", image)
    engine.docker("wait", "dd")
    assert engine.read_state("cc")["Status"] == "running"
