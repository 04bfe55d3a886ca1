"""Tools that people use with Docker every day work with the engine and the hub."""

import json
import os
import socket
import subprocess
from pathlib import Path

import pytest

from acceptance.public import needs_conda
from integration.harness import BUSYBOX, busybox_rootfs
from integration.hub.hubs import running_hub
from integration.swarm.faults import until
from integration.swarm.lab import Lab
from support.programs import CONDA

pytestmark = needs_conda

PACKAGES = "Package: anchor\nStatus: install ok installed\nVersion: 1.2-3\nArchitecture: all\n"
WORKFLOW = """
on: push
jobs:
  greet:
    runs-on: small
    defaults: {run: {shell: sh}}
    steps:
      - run: echo "NAME=$(cat /etc/name)" >> "$GITHUB_ENV"
      - run: echo "ahoy $NAME from $GITHUB_JOB"
"""


@pytest.fixture
def tool(engine, tmp_path):
    """Run a tool. Its proxy refuses connections, so it can't look for updates or keys."""
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        proxy = f"http://127.0.0.1:{closed.getsockname()[1]}"
        environment = {
            "PATH": f"{CONDA}:{os.environ['PATH']}",
            "HOME": str(tmp_path),
            "DOCKER_HOST": engine.host,
            "HTTP_PROXY": proxy,
            "HTTPS_PROXY": proxy,
            "ACT_DISABLE_VERSION_CHECK": "1",
            "SYFT_CHECK_FOR_APP_UPDATE": "false",
            "COSIGN_PASSWORD": "",
        }

        def run(name: str, *words: str | Path, fails: bool = False) -> str:
            done = subprocess.run(
                [name, *words],
                cwd=tmp_path,
                env=environment,
                input="",
                capture_output=True,
                text=True,
                check=False,
            )
            assert bool(done.returncode) == fails, done.stdout + done.stderr
            return done.stderr if fails else done.stdout

        yield run


@pytest.fixture(scope="module")
def image(engine, tmp_path_factory):
    """Build an image with a list of packages, and with a file that a later layer removes."""
    folder = tmp_path_factory.mktemp("image")
    (folder / "status").write_text(PACKAGES)
    (folder / "Dockerfile").write_text(
        f"FROM {BUSYBOX}\nCOPY status /var/lib/dpkg/status\n"
        "RUN echo sailor > /etc/name; head -c 50000 /dev/zero > /ballast\nRUN rm /ballast\n"
    )
    engine.docker("build", "-t", "cargo:1", folder)
    yield "cargo:1"
    engine.docker("rmi", "cargo:1")


@pytest.fixture(scope="module")
def hub(tmp_path_factory):
    with running_hub(tmp_path_factory.mktemp("hub")) as running:
        yield running


@pytest.fixture
def pushed(engine, hub, image, request):
    """Push the image to a repository of the test's own."""
    name = f"{hub.address}/tools/{request.node.name.split('_')[1]}:1"
    engine.docker("tag", image, name)
    engine.docker("push", name)
    engine.docker("rmi", name)
    return name


def test_skopeo_copies_from_and_to_the_engine(tool, engine, hub, image):
    there = f"docker://{hub.address}/tools/skopeo:1"
    out = ("--src-daemon-host", engine.host, "--dest-tls-verify=false")
    tool("skopeo", "--insecure-policy", "copy", *out, f"docker-daemon:{image}", there)
    back = ("--dest-daemon-host", engine.host, "--src-tls-verify=false")
    tool("skopeo", "--insecure-policy", "copy", *back, there, "docker-daemon:copied:1")
    assert engine.docker("run", "--rm", "copied:1", "cat", "/etc/name").stdout == "sailor\n"
    engine.docker("rmi", "copied:1")


def test_dive_finds_wasted_space(tool, image, tmp_path):
    tool("dive", image, "--json", "report.json")
    report = json.loads((tmp_path / "report.json").read_text())
    assert len(report["layer"]) == 4
    assert "/ballast" in [file["file"] for file in report["image"]["fileReference"]]


def test_syft_lists_packages(tool, image, pushed):
    for source in (f"docker:{image}", f"registry:{pushed}"):
        artifacts = json.loads(tool("syft", source, "-o", "json"))["artifacts"]
        assert ("anchor", "1.2-3") in [
            (artifact["name"], artifact["version"]) for artifact in artifacts
        ]


def test_crane_changes_an_image_in_the_hub(tool, engine, pushed):
    repository = pushed.removesuffix(":1")
    tool("crane", "mutate", pushed, "--cmd", "cat,/etc/name", "-t", f"{repository}:2")
    assert tool("crane", "ls", repository).split() == ["1", "2"]
    assert "PASS" in tool("crane", "validate", "--remote", f"{repository}:2")
    assert engine.docker("run", "--rm", f"{repository}:2").stdout == "sailor\n"
    engine.docker("rmi", f"{repository}:2")


def test_oras_attaches_a_file(tool, pushed, tmp_path):
    (tmp_path / "notes.txt").write_text("fragile")
    tool("oras", "attach", "--plain-http", "--artifact-type", "text/notes", pushed, "notes.txt")
    listed = tool("oras", "discover", "--plain-http", "--format", "json", pushed)
    (attached,) = json.loads(listed)["manifests"]
    assert attached["artifactType"] == "text/notes"
    tool("oras", "pull", "--plain-http", "-o", "out", attached["reference"])
    assert (tmp_path / "out/notes.txt").read_text() == "fragile"


def test_cosign_signs_and_verifies(tool, pushed):
    for name in ("ann", "bob"):
        tool("cosign", "generate-key-pair", "--output-key-prefix", name)
    offline = ("--use-signing-config=false", "--tlog-upload=false")
    tool("cosign", "sign", "-y", "--key", "ann.key", *offline, pushed)
    verify = ("cosign", "verify", "--insecure-ignore-tlog", pushed, "--key")
    (signature,) = json.loads(tool(*verify, "ann.pub"))
    assert pushed.removesuffix(":1") in signature["critical"]["identity"]["docker-reference"]
    assert "signature" in tool(*verify, "bob.pub", fails=True)


def test_act_runs_a_workflow(tool, engine, image, tmp_path):
    (tmp_path / "greet.yml").write_text(WORKFLOW)
    options = ("--pull=false", "--no-cache-server", "--container-daemon-socket=-", "--network=none")
    # in a network namespace of its own: act looks for a route to the internet
    act = ("unshare", "--net", "act", "-W", "greet.yml", "-P", f"small={image}")
    shown = tool(*act, *options)
    assert "ahoy sailor from greet" in shown
    assert engine.docker("ps", "-aq", "-f", "name=act-").stdout == ""


def test_traefik_routes_to_containers_and_services_through_a_restricted_socket():
    def serve(name: str) -> tuple[str, ...]:
        return (
            *("--name", name, "--network", "edge", "--stop-signal", "KILL"),
            *("-l", f"traefik.http.routers.{name}.rule=PathPrefix(`/{name}`)"),
            *("-l", f"traefik.http.services.{name}.loadbalancer.server.port=80"),
            *(BUSYBOX, "sh", "-c", f"echo the {name} > /tmp/{name}; exec httpd -f -h /tmp"),
        )

    with Lab(1) as lab:
        (node,) = lab.nodes

        def await_page(path: str, text: str) -> None:
            curl = ("curl", "-sm5", f"{node.address}:8000{path}")
            try:
                until(lambda: node.run(*curl).stdout == f"{text}\n")
            except AssertionError:
                pytest.fail(f"{node.run(*curl, check=False)}\n{node.docker('logs', 'traefik')}")

        lab.load(busybox_rootfs(), BUSYBOX)
        lab.form()
        node.docker("network", "create", "-d", "overlay", "--attachable", "edge")
        node.docker(
            *("run", "-d", "--name", "traefik", "--network", "edge", "-p", "8000:80"),
            *("-v", "/lib:/lib:ro", "-v", "/lib64:/lib64:ro"),  # for its loader
            *("-v", f"{CONDA}/traefik:/traefik:ro", "-v", f"{node.socket}:/var/run/docker.sock"),
            *("--label", "org.sampan.socket=discover"),
            *(BUSYBOX, "/traefik", "--global.checknewversion=false", "--providers.docker"),
            *("--providers.swarm.refreshseconds=1s", "--providers.providersthrottleduration=0"),
        )
        node.docker("service", "create", "-d", "--no-resolve-image", *serve("service"))
        await_page("/service", "the service")
        # Traefik misses a container that starts before Traefik has subscribed to events.
        node.docker("run", "-d", *serve("container"))
        await_page("/container", "the container")
        node.docker("rm", "-f", "container")
        await_page("/container", "404 page not found")
