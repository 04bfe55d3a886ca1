"""Builds with the real client, from a context that a test lays out."""

import subprocess
from contextlib import closing

import pytest

from coroutines import pytest_pyfunc_call  # noqa: F401 - a hook
from integration.harness import ROOT, docker_cli
from integration.registry.registry_parts import Server
from programs import program

PROGRAMS = {
    "docker-buildx": ROOT / ".cache/tools/cli-plugins/docker-buildx",
    "docker-compose": ROOT / ".cache/tools/docker-compose",
}


@pytest.fixture
def context(tmp_path):
    folder = tmp_path / "context"
    folder.mkdir()
    return folder


def put(folder, files):
    for name, content in files.items():
        path = folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)


@pytest.fixture
def built(engine, context):
    """built(dockerfile, *options, files={...}, on=engine) builds by the classic protocol."""

    def run(dockerfile, *options, files=None, check=True, on=engine):
        put(context, {"Dockerfile": dockerfile.encode(), **(files or {})})
        return on.docker("build", *options, context, check=check)

    return run


@pytest.fixture
def buildkit(engine, context, monkeypatch):
    """As `built`, with `sampan build` in the context's directory."""
    monkeypatch.chdir(context)

    def run(dockerfile, *options, files=None, on=engine, **more):
        put(context, {"Dockerfile": dockerfile.encode(), **(files or {})})
        return on.sampan("build", *options, ".", **more)

    return run


@pytest.fixture(scope="module")
def registry(tmp_path_factory):
    """HOST:PORT of a docker-registry process."""
    with closing(Server(tmp_path_factory.mktemp("registry"))) as server:
        yield server.host


@pytest.fixture
def shown(engine):
    """What a command prints in an image."""

    def run(image, *command):
        return engine.docker("run", "--rm", image, *command).stdout

    return run


@pytest.fixture
def docker(engine, context, tmp_path):
    """docker(*args) -> what it printed, with the plugins that Docker CE brings."""
    plugins = tmp_path / "config" / "cli-plugins"
    plugins.mkdir(parents=True)
    for name in PROGRAMS:  # the newest of each
        (plugins / name).symlink_to(program(name))

    def run(*args):
        done = subprocess.run(
            [docker_cli(), *args],
            cwd=context,
            env={
                "PATH": "/usr/bin:/bin",
                "HOME": str(tmp_path),
                "DOCKER_HOST": engine.host,
                "DOCKER_CONFIG": str(plugins.parent),
                "BUILDKIT_PROGRESS": "plain",
            },
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )
        assert done.returncode == 0, done.stderr
        return done.stdout + done.stderr

    return run
