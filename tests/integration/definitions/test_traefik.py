"""No pause leaves Traefik without its route."""

import subprocess
from contextlib import closing

import pytest

from integration.engine.scenes import SERVE, start_script
from integration.harness import BUSYBOX, eventually
from support.programs import CONDA


@pytest.mark.skipif(not (CONDA / "traefik").exists(), reason="only conda-forge has Traefik")
def test_a_site_answers_after_a_pause_in_which_another_container_started(file_engine):
    engine = file_engine

    def start_site(name, *flags):
        rule = f"traefik.http.routers.{name}.rule=Host(`{name}`)"
        start_script(engine.docker, name, SERVE, "-l", rule, "--expose", "80", *flags)
        await_site(name)

    def await_site(name):
        curl = ["curl", "-sm5", "--noproxy", "*", "-H", f"Host: {name}", address]
        eventually(
            lambda: subprocess.run(curl, capture_output=True, check=False).stdout == b"page\n"
        )

    engine.docker(
        *("run", "-d", "--name", "traefik", "-p", "127.0.0.1:0:80"),
        *("-v", "/lib:/lib:ro", "-v", "/lib64:/lib64:ro", "-v", f"{CONDA}/traefik:/traefik:ro"),
        *("-v", f"{engine.socket}:/var/run/docker.sock", BUSYBOX, "/traefik"),
        *("--global.checknewversion=false", "--providers.docker"),
        "--providers.providersthrottleduration=0",
    )
    address = engine.docker("port", "traefik", "80").stdout.strip()
    # Traefik misses what happens between its first list of containers and its subscription.
    eventually(lambda: engine.call("GET", "/info")["NEventsListener"])
    start_site("site", "--health-cmd", "true", "--health-interval", "500ms")
    with closing(engine.http()) as backup:
        backup.request("POST", f"/backups/pause?id={engine.inspect('site')['Id']}")
        assert backup.getresponse().readline()
        start_site("job")
    await_site("site")
    engine.docker("pause", "site")
    start_site("other")
    engine.docker("unpause", "site")
    await_site("site")
