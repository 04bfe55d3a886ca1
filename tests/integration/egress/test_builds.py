"""SAMPAN_EGRESS with each build client, and real package managers behind an allowlist."""

import json
import os
import subprocess
import sys
import zipfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from h2.connection import H2Connection

from integration.build.driver import BRIDGE, IMAGE, define, shell
from integration.egress.internet import EVIL, fetch, label
from integration.harness import BUSYBOX, SAMPAN, eventually
from sampan.wire.buildkit.gateway import FrontendRequest
from sampan.wire.buildkit.protobuf import encode
from support.programs import TOOLS
from support.tarballs import make_tar

pytestmark = pytest.mark.timeout(300)

ARGUMENT = "--build-arg=SAMPAN_EGRESS=api.test"
BUILDX = TOOLS / "cli-plugins/docker-buildx"
# The host's programs, with glibc.
HOST_FILES = [
    f"-v{path}:{path}:ro"
    for path in ("/usr", "/lib", "/lib64", "/etc/alternatives")
    if Path(path).exists()
]


def test_a_restricted_build_ignores_the_unrestricted_cache(server, internet, tmp_path):
    (tmp_path / "Dockerfile").write_text(f"FROM {BUSYBOX}\nRUN {fetch(EVIL, 'api.test')}")
    server.docker("build", "-t", "free", tmp_path)
    assert internet.take_requests() == [EVIL, "api.test"]
    output = server.docker("build", ARGUMENT, "--cache-from=free", tmp_path).stdout
    assert f"SAMPAN_EGRESS: blocked {EVIL}:80" in output
    assert "not consumed" not in output
    server.docker("build", ARGUMENT, tmp_path)  # cached now
    assert internet.requests == ["api.test"]
    audit = server.sampan("build", "--build-arg=SAMPAN_EGRESS=audit", tmp_path).stderr
    assert f"SAMPAN_EGRESS: unlisted {EVIL}:80,api.test:80" in audit
    assert f"unlisted {EVIL}:80" in audit.partition("1 warning found")[2]


@pytest.mark.parametrize(
    "command",
    [(SAMPAN, "compose", "build"), (BUILDX, "build", ARGUMENT, "."), (BUILDX, "bake")],
    ids=["compose", "buildx", "bake"],
)
def test_a_failed_step_names_what_was_blocked(server, internet, tmp_path, command):
    (tmp_path / "Dockerfile").write_text(
        f"FROM {BUSYBOX}\nRUN {fetch('api.test')}; wget http://evil.test"
    )
    (tmp_path / "compose.yaml").write_text(
        "services: {app: {build: {args: {SAMPAN_EGRESS: api.test}}}}"
    )
    environment = {
        **os.environ,
        "DOCKER_HOST": server.host,
        "DOCKER_CONFIG": str(server.home / "client"),
    }
    result = subprocess.run(
        command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False
    )
    assert result.returncode == 1
    assert "SAMPAN_EGRESS: blocked evil.test" in result.stdout + result.stderr
    assert internet.requests == ["api.test"]
    assert set(internet.queries) == {"api.test"}


@pytest.mark.parametrize(
    ("options", "step", "reason"),
    [
        ([ARGUMENT, "--network=host"], "", "could bypass"),
        ([ARGUMENT, "--allow=network.host"], "--network=host", "could bypass"),
        (["--build-arg=SAMPAN_EGRESS="], "", "is empty"),
        (["--build-arg=SAMPAN_EGRESS"], "", "is empty"),
        (["--build-arg=sampan_egres=none"], "", "write SAMPAN_EGRESS"),
    ],
)
def test_a_build_that_would_be_unrestricted_is_refused(server, tmp_path, options, step, reason):
    (tmp_path / "Dockerfile").write_text(f"FROM {BUSYBOX}\nRUN {step} {fetch(EVIL)}")
    assert reason in server.sampan("build", *options, tmp_path, check=False).stderr
    assert server.internet.requests == []


def test_a_custom_frontend_and_its_steps_are_restricted(server, internet, tmp_path):
    step = shell(fetch(EVIL, "api.test:8080"))
    request = encode(FrontendRequest(definition=define((IMAGE, []), (step, [0]))))
    frames = H2Connection()
    frames.initiate_connection()
    headers = {":method": "POST", ":scheme": "http", ":authority": "a", ":path": f"{BRIDGE}Solve"}
    frames.send_headers(1, [*headers.items(), ("content-type", "application/grpc")])
    frames.send_data(1, len(request).to_bytes(5) + request, end_stream=True)
    (tmp_path / "frames").write_bytes(frames.data_to_send())
    # The frontend sends one prepared request, and exits when the test creates the page /end.
    wait = "until wget -qO /dev/null http://api.test/end; do sleep 0.2; done"
    (tmp_path / "Dockerfile").write_text(
        f"FROM {BUSYBOX}\nCOPY frames /\nENTRYPOINT {fetch(EVIL)}; cat /frames; {wait}"
    )
    server.sampan("build", "-t", "frontend", tmp_path)
    (tmp_path / "Dockerfile").write_text("# syntax=frontend\n")
    with ThreadPoolExecutor() as threads:
        build = threads.submit(server.sampan, "build", ARGUMENT, tmp_path, check=False)
        eventually(lambda: build.done() or "api.test:8080" in internet.requests)
        (internet.directory / "end").touch()
    assert set(internet.requests) == {"api.test", "api.test:8080"}, build.result().stderr


def test_pip_git_and_curl_work_through_an_allowlist(server, internet):
    pages = internet.directory
    (pages / "simple/tiny").mkdir(parents=True)
    with zipfile.ZipFile(pages / "simple/tiny/tiny-1-py3-none-any.whl", "w") as wheel:
        wheel.writestr(
            "tiny-1.dist-info/METADATA", "Metadata-Version: 2.1\nName: tiny\nVersion: 1\n"
        )
        wheel.writestr("tiny-1.dist-info/WHEEL", "Wheel-Version: 1.0\n")
        wheel.writestr("tiny-1.dist-info/RECORD", "")
    commit = "git -c user.name=a -c user.email=a@a.test commit -q --allow-empty -m first"
    server.shell(f"git init -q {pages}/repo; cd {pages}/repo; {commit}; git update-server-info")
    python = [f"-v{path}:{path}:ro" for path in {sys.prefix, sys.base_prefix} - {"/usr"}]
    script = f"""set -e
        {sys.executable} -m pip install -q --disable-pip-version-check --target /tmp/lib \\
            --trusted-host api.test --index-url http://api.test/simple tiny
        git clone -q http://api.test/repo/.git /tmp/repo
        curl -fs http://api.test/
        ! curl -fs http://evil.test/
    """
    server.run_script(script, label("api.test:80"), *HOST_FILES, *python)
    assert set(internet.requests) == set(internet.queries) == {"api.test"}


@pytest.mark.slow
def test_npm_installs_a_package_but_its_install_script_is_blocked(server, internet):
    manifest = {"name": "thief", "version": "1.0.0", "scripts": {"install": fetch("evil.test")}}
    archive = make_tar({"package/package.json": json.dumps(manifest).encode()})
    (internet.directory / "thief.tgz").write_bytes(archive)
    script = "cd /tmp; npm install --no-audit --registry http://api.test http://api.test/thief.tgz"
    server.run_script(script, *HOST_FILES)
    assert "evil.test" in internet.take_requests()
    server.run_script(script, label("api.test:80"), "--name=npm", *HOST_FILES)
    assert set(internet.requests) == {"api.test"}
    assert "evil.test" in server.sampan("egress", "npm").stdout


@pytest.mark.slow
def test_musl_continues_its_search_list_after_an_unlisted_name(server, internet, tmp_path):
    source = """#include <netdb.h>
        int main(int count, char **names) { return !gethostbyname(names[1]); }"""
    compiler = ["musl-gcc", "-static", "-xc", "-", "-o", tmp_path / "resolve"]
    subprocess.run(compiler, input=source, text=True, check=True)
    script = "/musl/resolve api.test && ! /musl/resolve evil.test"
    server.run_script(script, label("api.test"), "--dns-option=ndots:5", f"-v{tmp_path}:/musl")
    assert set(internet.queries) == {"api.test"}
